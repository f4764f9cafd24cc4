//! The Kubernetes commands of README.md.

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{documented, run};

#[test]
fn commands_of_readme_create_a_healthy_cluster() {
    let commands = documented("README.md", "kubectl");
    // The last command fails if the cluster is not healthy.
    let output = run("sh", &["-ec", &commands]);
    assert!(output.contains("3 brokers"), "{output}");
    Cluster { namespace: "kafka".to_owned(), brokers: 3 }.delete();
}
