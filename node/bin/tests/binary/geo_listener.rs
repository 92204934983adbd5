//! Unauthenticated connections to the geo listener use little memory, are closed soon, and lock no region out.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use meridian_proto::geo::geo_service_client::GeoServiceClient;
use meridian_proto::geo::share_service_client::ShareServiceClient;
use meridian_proto::geo::{
    Hello, LeaseSharesRequest, LinkRequest, LinkResponse, Probe, link_request, link_response,
};
use meridian_proto::v1::{ErrorReason, Failure};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use crate::callers::Caller;
use crate::process::{PATIENCE, Server, run};
use crate::serve::SingleNode;
use crate::victim::resident_kib;
use crate::wire::{DATA, END_HEADERS, HEADERS, call, connect, end_of, frame};

const LINK: &str = "/meridian.geo.v1.GeoService/Link";
const GET_HEADS: &str = "/meridian.geo.v1.AuditService/GetHeads";
const TOKEN: &str = "secret";
/// Longer than any test here, for those that must not depend on the deadline.
const NO_DEADLINE: &str = "handshake_ms_max = 600000\nkeepalive_ms = 600000";

/// The region `eu`, which accepts `us` by its token.
struct Region {
    server: Server,
    geo: String,
    _lone: SingleNode,
}

impl Region {
    fn start(limits: &str) -> Self {
        let lone = SingleNode::new();
        let geo = lone.address(5);
        let server = lone.serve(&format!("geo = \"{geo}\"\n[geo]\nregion = \"eu\"\n[limits]\n{limits}"));
        lone.ready();
        let token = lone.folder.path().join("token").display().to_string();
        std::fs::write(&token, TOKEN).expect("written");
        let (client, unused) = (lone.address(0), lone.address(6));
        let add =
            ["--server", &client, "geo", "link", "add", "us", "--endpoint", &unused, "--token-file", &token];
        let begun = Instant::now();
        // Refused until the cluster has recorded its region.
        while !run(&add).status.success() {
            assert!(begun.elapsed() < PATIENCE, "{:?}", run(&add));
            std::thread::sleep(Duration::from_millis(100));
        }
        Self { server, geo, _lone: lone }
    }

    /// Opens a stream as `us` and returns it with its first response.
    async fn hello(&self) -> (Link, link_response::Heard) {
        let endpoint = Channel::from_shared(format!("http://{}", self.geo)).expect("an address");
        let mut client = GeoServiceClient::new(endpoint.connect().await.expect("it listens"));
        let (requests, outgoing) = mpsc::channel(1);
        let responses = client.link(ReceiverStream::new(outgoing)).await.expect("a stream").into_inner();
        let mut link = Link { requests, responses };
        let mut hello = Hello { version: 1, token: TOKEN.into(), ..Hello::default() };
        (hello.from_region, hello.to_region, hello.cluster_id) =
            ("us".into(), "eu".into(), vec![7; 16].into());
        let heard = link.exchange(link_request::Said::Hello(hello)).await;
        (link, heard)
    }

    /// Retries until a stream is accepted. The listener learns of a link shortly after it is added.
    async fn welcomed(&self) -> Link {
        let begun = Instant::now();
        loop {
            match self.hello().await {
                (link, link_response::Heard::Welcome(_)) => return link,
                (_, heard) => assert!(begun.elapsed() < PATIENCE, "{heard:?}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Opens an unauthenticated connection with `calls` calls that have sent only their headers.
    fn stranger(&self, path: &str, calls: u32) -> TcpStream {
        let mut stream = connect(&self.geo);
        let heads = (0..calls).flat_map(|number| frame(HEADERS, END_HEADERS, number * 2 + 1, &call(path)));
        // It may be closed already.
        let _ = stream.write_all(&heads.collect::<Vec<_>>());
        stream
    }
}

struct Link {
    requests: mpsc::Sender<LinkRequest>,
    responses: Streaming<LinkResponse>,
}

impl Link {
    async fn exchange(&mut self, said: link_request::Said) -> link_response::Heard {
        self.requests.send(LinkRequest { said: Some(said) }).await.expect("the stream is open");
        let response = tokio::time::timeout(PATIENCE, self.responses.message()).await.expect("in time");
        response.expect("no error").and_then(|response| response.heard).expect("an answer")
    }

    async fn assert_open(&mut self) {
        let heard = self.exchange(link_request::Said::Probe(Probe::default())).await;
        assert!(matches!(heard, link_response::Heard::Probed(_)), "{heard:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_connections_do_not_lock_a_region_out() {
    let region = Region::start(NO_DEADLINE);
    let mut established = region.welcomed().await;
    // More connections than the listener accepts, and more streams than regions may have.
    let _strangers: Vec<_> = (0..200).map(|number| region.stranger(LINK, number % 2 * 8)).collect();
    let (mut late, heard) = region.hello().await;
    assert!(matches!(heard, link_response::Heard::Welcome(_)), "{heard:?}");
    late.assert_open().await;
    established.assert_open().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deadline_closes_only_unauthenticated_connections() {
    let region = Region::start("handshake_ms_max = 3000\nkeepalive_ms = 600000");
    let mut link = region.welcomed().await;
    for mut stranger in [region.stranger(LINK, 0), region.stranger(LINK, 1), region.stranger(GET_HEADS, 1)] {
        assert!(end_of(&mut stranger, PATIENCE).closed);
    }
    link.assert_open().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn authenticated_connections_are_bounded() {
    let region = Region::start("geo_connections_max = 1");
    let mut first = region.welcomed().await;
    let (_, heard) = region.hello().await;
    assert!(matches!(heard, link_response::Heard::Dismissed(_)), "{heard:?}");
    first.assert_open().await;
    drop(first);
    region.welcomed().await.assert_open().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_unauthenticated_calls_use_little_memory() {
    const MESSAGE_BYTES: u32 = 4_000_000;
    let region = Region::start(NO_DEADLINE);
    let mut link = region.welcomed().await;
    let prefix = [&[0][..], &MESSAGE_BYTES.to_be_bytes()].concat();
    let before = resident_kib(region.server.pid());
    let unfinished = |path| {
        let mut stream = region.stranger(path, 1);
        // The server's larger windows apply once its settings are acknowledged.
        end_of(&mut stream, Duration::from_millis(1));
        let _ =
            stream.write_all(&[frame(crate::wire::SETTINGS, 1, 0, &[]), frame(DATA, 0, 1, &prefix)].concat());
        let _ =
            (0..MESSAGE_BYTES / 16_001).try_for_each(|_| stream.write_all(&frame(DATA, 0, 1, &[7; 16_000])));
        stream
    };
    let _strangers: Vec<_> = [GET_HEADS, LINK].into_iter().cycle().take(60).map(unfinished).collect();
    let grown = resident_kib(region.server.pid()).saturating_sub(before);
    assert!(grown < 32 * 1024, "memory grew by {grown} KiB");
    // No buffer is reserved for a length that an unauthenticated caller only announces.
    let status = Caller::connect(&region.geo).await.call(GET_HEADS, "identity", prefix.clone()).await;
    assert_eq!(status.expect("an answer").code(), Code::Unauthenticated);
    link.assert_open().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn share_leases_need_the_link_token_feature_level_2_and_a_route() {
    let region = Region::start(NO_DEADLINE);
    let _link = region.welcomed().await;
    let endpoint = Channel::from_shared(format!("http://{}", region.geo)).expect("an address");
    let mut client = ShareServiceClient::new(endpoint.connect().await.expect("it listens"));
    let request = |from: &str, token: &str, feature_level: u32, reporting: &str| LeaseSharesRequest {
        hello: Some(Hello {
            version: 1,
            from_region: from.into(),
            to_region: "eu".into(),
            cluster_id: vec![7; 16].into(),
            token: token.into(),
            feature_level,
        }),
        region: reporting.into(),
        home: "eu".into(),
        reports: Vec::new(),
    };
    for (from, token, reporting) in
        [("us", "", "us"), ("us", "wrong", "us"), ("ap", TOKEN, "ap"), ("us", TOKEN, "ap")]
    {
        let status = client.lease_shares(request(from, token, 2, reporting)).await.expect_err("denied");
        assert_eq!(
            status.code(),
            Code::PermissionDenied,
            "{from} with {token:?} for {reporting}: {status:?}"
        );
    }
    let status = client.lease_shares(request("us", TOKEN, 1, "us")).await.expect_err("refused");
    assert_eq!(Failure::from_status(&status).reason(), ErrorReason::Conflict, "{status:?}");
    client.lease_shares(request("us", TOKEN, 2, "us")).await.expect("accepted");
}
