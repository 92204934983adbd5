//! Every service refuses unauthenticated callers.

use std::path::Path;

use meridian_config::AuthConfig;
use meridian_model::access::token_from;
use meridian_proto::DESCRIPTORS;
use meridian_proto::v1::metadata_service_client::MetadataServiceClient;
use meridian_proto::v1::{ErrorReason, Failure, LookupTopicRequest};
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use crate::cluster::private_host;
use crate::producer::channel;
use crate::single::Single;
use crate::wait::until;

/// The random bytes of the bootstrap token.
const BOOTSTRAP: [u8; 32] = [1; 32];

/// Starts a node in `directory` that knows only the bootstrap token.
async fn start(directory: &Path) -> Single {
    let (file, data) = (directory.join("bootstrap-token"), directory.join("data"));
    std::fs::write(&file, token_from(BOOTSTRAP)).expect("the token is written");
    std::fs::create_dir(&data).expect("a data directory");
    let auth = AuthConfig { bootstrap_token_file: Some(file), ..AuthConfig::default() };
    Single::start_with_auth(&data, &private_host(), auth).await
}

/// What clients and operators may call.
pub(crate) fn methods() -> Vec<String> {
    let files = FileDescriptorSet::decode(DESCRIPTORS).expect("descriptors");
    let served = |package: &str| package == "meridian.v1" || package == "meridian.admin.v1";
    let files = files.file.into_iter().filter(|file| served(file.package()));
    let services = files.flat_map(|file| {
        let package = file.package().to_owned();
        file.service.into_iter().map(move |service| (package.clone(), service))
    });
    let paths = services.flat_map(|(package, service)| {
        let name = service.name().to_owned();
        service.method.into_iter().map(move |method| format!("/{package}.{name}/{}", method.name()))
    });
    paths.collect()
}

/// What a stranger is told.
pub(crate) async fn refusal() -> (ErrorReason, &'static str, Failure) {
    let data = tempfile::tempdir().expect("a folder");
    let single = start(data.path()).await;
    let mut node = MetadataServiceClient::new(channel(&single.node.addresses().client));
    let status = node.lookup_topic(LookupTopicRequest::default()).await.expect_err("a stranger");
    let told = Failure::told_by(&status).expect("with a reason");
    (ErrorReason::Unauthenticated, "a caller without a credential where one is asked for", told)
}

/// What comes of an empty request.
async fn ask(node: &Channel, path: &str, token: Option<&str>) -> Code {
    let mut request = Request::new(());
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", token.parse().expect("a header"));
    }
    let mut client = Grpc::new(node.clone());
    client.ready().await.expect("connected");
    let path = PathAndQuery::try_from(path).expect("a path");
    let codec = ProstCodec::<(), ()>::default();
    client.unary(request, path, codec).await.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_service_refuses_unauthenticated_callers() {
    let data = tempfile::tempdir().expect("a folder");
    let single = start(data.path()).await;
    let address = format!("http://{}", single.node.addresses().client);
    let node = Endpoint::try_from(address).expect("an address").connect().await.expect("connected");
    let [known, unknown] = [BOOTSTRAP, [2; 32]].map(|random| format!("Bearer {}", token_from(random)));
    let lookup = "/meridian.v1.MetadataService/LookupTopic";
    until("the node has confirmed its tokens", async || {
        (ask(&node, lookup, Some(unknown.as_str())).await != Code::Unavailable).then_some(())
    })
    .await;
    let methods = methods();
    for path in &methods {
        for token in [None, Some("Bearer bob"), Some(unknown.as_str())] {
            assert_eq!(ask(&node, path, token).await, Code::Unauthenticated, "{path} with {token:?}");
        }
    }
    println!("{} methods refuse strangers", methods.len());
    assert!(methods.len() > 50, "{methods:?}");
    assert_eq!(ask(&node, lookup, Some(known.as_str())).await, Code::InvalidArgument, "the topic is empty");
    assert_eq!(
        ask(&node, "/grpc.health.v1.Health/Check", None).await,
        Code::Ok,
        "anybody may ask for health"
    );
}
