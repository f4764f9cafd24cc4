//! A second listener with SCRAM-SHA-512, for brokers and applications. The harness keeps asking the first
//! one.

use crate::{Broker, Cluster};

impl Broker {
    /// The address of the listener that [`Cluster::restart_with_sasl`] adds.
    pub fn sasl_address(&self) -> String {
        format!("127.0.0.1:{}", self.port() + 200)
    }
}

impl Cluster {
    /// Restarts all brokers with the listener. The settings name the users; `{id}` in them is replaced by the
    /// broker's id.
    pub async fn restart_with_sasl(&mut self, settings: &[&str]) {
        for (id, broker) in &mut self.brokers {
            assert!(broker.stop().success());
            broker.add_settings(&[
                &format!(
                    "listeners=PLAINTEXT://{},SASL_PLAINTEXT://{}",
                    broker.bootstrap(),
                    broker.sasl_address()
                ),
                "inter.broker.listener.name=SASL_PLAINTEXT",
                "sasl.enabled.mechanisms=SCRAM-SHA-512",
                "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
                "etcd.insecure=true",
            ]);
            for setting in settings {
                broker.add_settings(&[setting.replace("{id}", &id.to_string())]);
            }
        }

        for id in self.ids() {
            self.restart(id).await;
        }
    }
}
