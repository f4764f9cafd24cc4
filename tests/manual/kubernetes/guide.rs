//! The installations that docs/kubernetes.md describes.

use std::process::Command;

use harness::manual::{Mark, Page, Reader, copy_of_repository};

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{documented, run};

const PAGE: &str = "docs/kubernetes.md";
/// The nodes have the image without the reader's registry in its name.
const REGISTRY: &str = "registry.example.com/";

#[test]
fn guide_leads_from_an_empty_kubernetes_to_a_cluster_that_survives_a_kill() {
    // The guide expects the Prometheus operator.
    run("kubectl", &["apply", "-f", "tests/manual/kubernetes/operator.yaml"]);

    let text = std::fs::read_to_string(PAGE).unwrap();
    let (guide, _) = text.split_once("\n## Change the configuration\n").unwrap();
    let page = Page::parse(PAGE, &guide.replace(REGISTRY, ""));

    let folder = copy_of_repository();
    let mut reader = Reader::new(&page, folder.path(), &mut Command::new("bash"));
    for block in page.blocks.iter().filter(|block| !block.has(Mark::Container)) {
        reader.follow(block);
    }
    reader.finish();
    Cluster { namespace: "kafka".to_owned(), brokers: 3 }.delete();
}

#[test]
fn documented_overlay_creates_a_healthy_cluster() {
    // The guide has the namespace of the page.
    let commands = documented(PAGE, "kubectl kustomize").replace(REGISTRY, "").replace(" kafka", " overlay");
    // The last command fails if the cluster is not healthy.
    let output = run("sh", &["-ec", &commands]);
    assert!(output.contains("3 brokers"), "{output}");
    Cluster { namespace: "overlay".to_owned(), brokers: 3 }.delete();
}
