//! A node under attack, with checks of its memory use and of whether it still serves.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::{PlainMessage, PlainMessages, PublishRequest, publish_request};
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Client, ClientConfig};
use tonic::Status;
use tonic::transport::Channel;

use crate::process::Server;
use crate::serve::SingleNode;

/// The time within which an attacker's traffic has reached the node.
const ARRIVED_MAX: Duration = Duration::from_secs(20);
/// The time within which freed memory has been returned to the operating system.
const GIVEN_BACK_MAX: Duration = Duration::from_secs(20);

/// Attacks are measured one at a time.
static ALONE: Mutex<()> = Mutex::new(());

/// A node and its memory use before the attack.
pub(crate) struct Victim {
    lone: SingleNode,
    server: Server,
    pub(crate) runtime: tokio::runtime::Runtime,
    pub(crate) kib_before: u64,
    _alone: std::sync::MutexGuard<'static, ()>,
}

impl Victim {
    pub(crate) fn new(limits: &str) -> Self {
        let alone = ALONE.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let lone = SingleNode::new();
        let server = lone.serve(&format!("[limits]\n{limits}\n"));
        lone.ready();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let mut victim = Self { lone, server, runtime, kib_before: 0, _alone: alone };
        let address = victim.address();
        victim.runtime.block_on(async {
            let client = Client::new(ClientConfig::new([address])).expect("a client");
            client.admin().create_topic(NewTopic::new("t", 1)).await.expect("created");
        });
        let _warm: Vec<_> = (0..20).map(|_| victim.publish()).collect();
        victim.kib_before = victim.kib();
        victim
    }

    pub(crate) fn address(&self) -> String {
        self.lone.address(0)
    }

    /// The node's resident memory, in KiB.
    pub(crate) fn kib(&self) -> u64 {
        resident_kib(self.server.pid())
    }

    /// Publishes over a new connection and returns the latency.
    fn publish(&self) -> Duration {
        let address = self.address();
        let begun = Instant::now();
        let published = self.runtime.block_on(async { client(&address).await.publish(request(5)).await });
        published.expect("published");
        begun.elapsed()
    }

    /// Waits until memory growth is at most `kib_max`, or until the timeout. Returns the time waited.
    pub(crate) fn gives_back(&self, kib_max: u64) -> Duration {
        let begun = Instant::now();
        while self.kib().saturating_sub(self.kib_before) > kib_max && begun.elapsed() < GIVEN_BACK_MAX {
            std::thread::sleep(Duration::from_millis(100));
        }
        begun.elapsed()
    }

    /// Publishes messages of `bytes` bytes until the attack has exhausted the budget, and returns the rejection.
    pub(crate) fn refuses(&self, bytes: usize) -> Status {
        let begun = Instant::now();
        loop {
            if let Some(refused) = self.refusal(bytes) {
                return refused;
            }
            assert!(begun.elapsed() < ARRIVED_MAX, "there is still room");
        }
    }

    /// Publishes until a message is accepted again, after the attackers have disconnected.
    pub(crate) fn takes_again(&self, bytes: usize) {
        let begun = Instant::now();
        while let Some(refused) = self.refusal(bytes) {
            assert!(begun.elapsed() < ARRIVED_MAX, "there is still no room: {refused:?}");
        }
    }

    /// Publishes one message of `bytes` bytes and returns the rejection, if any.
    fn refusal(&self, bytes: usize) -> Option<Status> {
        self.runtime.block_on(async { client(&self.address()).await.publish(request(bytes)).await }).err()
    }

    /// Asserts that memory growth and publish latency are bounded. `others` holds the connections that must stay open
    /// during the measurement.
    pub(crate) fn survives<T>(&self, attack: &str, kib_max: u64, others: T) {
        let grown = self.kib().saturating_sub(self.kib_before);
        let fastest = (0..3).map(|_| self.publish()).min().expect("three");
        drop(others);
        println!("{attack}: memory grew by {grown} KiB of {kib_max}; a publish took {fastest:?}");
        assert!(grown < kib_max, "{attack}: memory grew by {grown} KiB");
        assert!(fastest < Duration::from_secs(1), "{attack}: a publish took {fastest:?}");
    }
}

/// The resident memory of a process, in KiB.
pub(crate) fn resident_kib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("VmRSS");
    line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).expect("a number")
}

pub(crate) async fn client(address: &str) -> PublishServiceClient<Channel> {
    let endpoint = Channel::from_shared(format!("http://{address}")).expect("an address");
    let channel = endpoint.connect().await.expect("it listens");
    PublishServiceClient::new(channel).max_encoding_message_size(64 << 20)
}

pub(crate) fn request(bytes: usize) -> PublishRequest {
    let message = PlainMessage { body: vec![7; bytes].into(), ..Default::default() };
    let messages = PlainMessages { messages: vec![message], ..Default::default() };
    PublishRequest {
        topic: "t".into(),
        payload: Some(publish_request::Payload::Messages(messages)),
        ..Default::default()
    }
}
