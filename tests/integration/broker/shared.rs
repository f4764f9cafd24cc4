//! The broker that all tests share, in this process.

use std::sync::{OnceLock, mpsc};

use crate::broker::fixture::OwnBroker;

/// The address of the broker that all tests share. It runs on its own thread until this process ends.
pub fn shared() -> &'static str {
    static ADDRESS: OnceLock<String> = OnceLock::new();
    ADDRESS.get_or_init(|| {
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            harness::block_on(async move {
                let data = harness::directory();
                let broker = OwnBroker::start(data.path(), &["dev.ephemeral=true"]).await;
                sender.send(broker.address.clone()).unwrap();
                std::future::pending::<()>().await;
            });
        });
        receiver.recv().expect("the shared broker starts")
    })
}
