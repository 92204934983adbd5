//! Raw gRPC calls over a long-lived HTTP/2 connection: BDP pings and a compression bomb.

use meridian_proto::v1::LookupTopicRequest;
use prost::Message;
use tonic::{Code, Status};

use crate::victim::Victim;

/// An HTTP/2 connection for raw gRPC calls.
pub(crate) struct Caller {
    address: String,
    sender: h2::client::SendRequest<bytes::Bytes>,
    pings: h2::PingPong,
}

impl Caller {
    pub(crate) async fn connect(address: &str) -> Self {
        let stream = tokio::net::TcpStream::connect(address).await.expect("it listens");
        let (sender, mut connection) = h2::client::handshake(stream).await.expect("HTTP/2");
        let pings = connection.ping_pong().expect("taken once");
        tokio::spawn(connection);
        Self { address: address.into(), sender, pings }
    }

    /// Makes a call with one message, which is already framed, and returns its status.
    pub(crate) async fn call(
        &self,
        path: &str,
        encoding: &str,
        framed: Vec<u8>,
    ) -> Result<Status, h2::Error> {
        let request = http::Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header("grpc-encoding", encoding)
            .header("te", "trailers")
            .body(())
            .expect("a request");
        let (answer, mut body) = self.sender.clone().ready().await?.send_request(request, false)?;
        // The server may reject the call from its headers without reading the body.
        let sent = body.send_data(framed.into(), true);
        let mut answer = match answer.await {
            Ok(answer) => answer,
            Err(error) => return sent.and(Err(error)),
        };
        if let Some(status) = Status::from_header_map(answer.headers()) {
            return Ok(status);
        }
        while let Some(data) = answer.body_mut().data().await {
            data?;
        }
        let trailers = answer.body_mut().trailers().await?.expect("trailers");
        Ok(Status::from_header_map(&trailers).expect("a status"))
    }
}

/// gRPC clients in Go send a PING for the data they receive, to estimate the bandwidth-delay product.
#[test]
fn ping_after_every_response_is_not_rate_limited() {
    let victim = Victim::new("control_frames_per_second_max = 20");
    victim.runtime.block_on(async {
        let mut caller = Caller::connect(&victim.address()).await;
        let topic = LookupTopicRequest { topic: "t".into() }.encode_to_vec();
        let framed = [&[0, 0, 0, 0, topic.len() as u8][..], &topic].concat();
        for number in 0..1_000 {
            let path = "/meridian.v1.MetadataService/LookupTopic";
            let status = caller.call(path, "identity", framed.clone()).await;
            let status = status.unwrap_or_else(|error| panic!("call {number}: {error}"));
            assert_eq!(status.code(), Code::Ok, "{status:?}");
            caller.pings.ping(h2::Ping::opaque()).await.unwrap_or_else(|error| panic!("{number}: {error}"));
        }
    });
}

/// 412 KiB of gzip that expand to 64 MiB of zeros: one literal zero, then repeated matches of length 258 (RFC 1951,
/// section 3.2.6).
fn bomb() -> Vec<u8> {
    const AGAIN: [u8; 13] = [1, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 0, 0];
    let opening = [1, 1, 0, 0, 0, 1, 1, 0, 0, 0, 0];
    let bits: Vec<u8> = opening.into_iter().chain(std::iter::repeat_n(AGAIN, 260_000).flatten()).collect();
    let packed = bits.chunks(8).map(|bits| bits.iter().rev().fold(0, |byte, bit| byte << 1 | bit));
    [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff].into_iter().chain(packed).collect()
}

#[test]
fn gzip_bomb_is_rejected_without_decompression() {
    let victim = Victim::new("");
    let bomb = bomb();
    let framed = [&[1][..], &(bomb.len() as u32).to_be_bytes(), &bomb].concat();
    for path in ["/meridian.v1.PublishService/Publish", "/meridian.v1.PublishService/PublishStream"] {
        let status = victim.runtime.block_on(async {
            let caller = Caller::connect(&victim.address()).await;
            caller.call(path, "gzip", framed.clone()).await.expect("an answer")
        });
        println!("{} KiB that become 64 MiB: {:?}: {}", bomb.len() / 1024, status.code(), status.message());
        assert_eq!(status.code(), Code::Unimplemented, "{status:?}");
    }
    victim.survives("a gzip bomb", 16 * 1024, ());
}
