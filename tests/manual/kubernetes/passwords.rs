//! The Secret `ketcd-users` of a running cluster changes.

use std::time::Instant;

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{documented, print_time, run};
use crate::kubernetes::helm::{UPGRADE, helm};

#[test]
fn brokers_and_commands_work_after_the_documented_change_also_if_pods_get_the_files_late_or_never() {
    let cluster = Cluster::empty("passwords", 3);
    for script in ["tests/manual/kubernetes/tls-secret.sh", "tests/manual/kubernetes/users-secret.sh"] {
        run(script, &["passwords"]);
    }
    let values = r"security.tlsSecret=ketcd-tls,security.usersSecret=ketcd-users,config.etcd\.insecure=true";
    helm(&cluster, &format!("install ketcd deploy/helm/ketcd --wait --set {values}"));
    cluster.kubectl("exec ketcd-0 -- ketcd topic create orders -p 6");

    let commands = documented("docs/security.md", "replace -f").replace("-n kafka", "-n passwords");
    let without_annotation: Vec<_> = commands.lines().filter(|line| !line.contains("annotate")).collect();
    // A Secret that kustomize generates gets another name with each change.
    let renamed = format!(
        "{} create -f -\nhelm -n passwords {UPGRADE} --wait --set security.usersSecret=other-users",
        commands.split_once("replace -f").unwrap().0.replace("ketcd-users", "other-users")
    );
    for commands in [&commands, &without_annotation.join("\n"), &renamed] {
        let begun = Instant::now();
        run("timeout", &["480", "sh", "-ec", commands]);
        print_time("the brokers have restarted with new passwords", begun);

        for pod in ["ketcd-0", "ketcd-1", "ketcd-2"] {
            cluster.until_health(pod, "  healthy");
        }
        run("sh", &["-c", "seq 100 | kubectl -n passwords exec -i ketcd-0 -- ketcd topic produce orders"]);
    }

    let read = cluster.kubectl("exec ketcd-1 -- ketcd topic consume orders --from start --exit-at-end");
    assert_eq!(read.lines().count(), 300);
    let refused = cluster.attempt("exec ketcd-0 -- ketcd topic list -X sasl.password=a").unwrap_err();
    assert!(refused.contains("password"), "{refused}");
    cluster.delete();
}
