//! What is an error in a file, and what is left out with a note.

use super::*;

fn errors(text: &str) -> String {
    files(text).errors.iter().map(ToString::to_string).collect()
}

const USER_OF_KUBECTL: &str = "
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaUser
metadata:
  name: bob
  namespace: kafka
  labels: {strimzi.io/cluster: a}
  annotations: {argocd.argoproj.io/sync-wave: '1'}
  uid: x
  generation: 1
  resourceVersion: '2'
  creationTimestamp: null
  finalizers: [strimzi.io/topic-operator]
spec:
  authentication: {type: tls, validityDays: 7, renewalDays: 2}
  template: {secret: {metadata: {labels: {a: b}, annotations: {c: d}}}}
  quotas: {consumerByteRate: 1}
status: {username: CN=bob, conditions: [{type: Ready}]}
";

#[test]
fn fields_and_kinds_without_a_use_share_one_note() {
    let text = format!("{USER_OF_KUBECTL}---\n{{kind: List, items: [{{kind: KafkaConnector}}]}}");
    let notes: Vec<_> = files(&text).notes().collect();
    let [note] = &notes[..] else { panic!("{notes:?}") };
    for unused in [
        "kind KafkaConnector",
        "metadata.namespace",
        "metadata.labels",
        "spec.template",
        "status",
        "certificate",
    ] {
        assert!(note.contains(unused), "{unused}: {note}");
    }
    assert_eq!(lines(&plan(&text, &Current::default())), ["+ quota of user CN=bob, consumer_byte_rate: 1"]);
}

/// The pointers of all mappings in a value.
fn mappings(value: &serde_json::Value, at: &str) -> Vec<String> {
    match value {
        serde_json::Value::Object(fields) => {
            let below = fields.iter().flat_map(|(key, field)| mappings(field, &format!("{at}/{key}")));
            below.chain([at.to_owned()]).collect()
        }
        serde_json::Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(index, item)| mappings(item, &format!("{at}/{index}")))
            .collect(),
        _ => Vec::new(),
    }
}

#[test]
fn unknown_field_is_an_error_at_every_depth_of_every_kind() {
    let reference =
        "scram-sha-512, password: {valueFrom: {secretKeyRef: {name: s, key: k, optional: false}}}";
    let with_password = ALICE.replace("scram-sha-512", reference);
    for text in [&topic("t", "partitions: 1"), &with_password, USER_OF_KUBECTL, SETTINGS] {
        let document = crate::yaml::split(text).unwrap().remove(0).value;
        let is_free =
            |at: &String| ["/status", "/config", "/labels", "/annotations"].iter().any(|it| at.contains(it));
        for at in mappings(&document, "").into_iter().filter(|at| !is_free(at)) {
            let mut changed = document.clone();
            changed.pointer_mut(&at).unwrap()["surprise"] = 1.into();
            let expected = format!("{} is not a field", format!("{at}/surprise")[1..].replace('/', "."));
            assert!(errors(&changed.to_string()).contains(&expected), "{expected}");
        }
    }
}

#[test]
fn what_could_be_taken_for_something_else_is_an_error() {
    let annotated = |metadata: &str| format!("kind: KafkaTopic\nmetadata: {{name: t, {metadata}}}");
    let of_group = |version: &str, text: &str| format!("apiVersion: {version}\n{text}");
    for (text, why) in [
        (topic("t", "config: {segment.ms: 1}, retention.ms: -1"), "belongs below spec.config"),
        ("kind: KafkaTopic\nmetadata: {name: t}\nretention.ms: -1".to_owned(), "belongs below spec.config"),
        (ALICE.replace("type: deny", "permission: deny"), "permission is not a field: did you mean type?"),
        (topic("t", "partitionCount: 12"), "did you mean partitions?"),
        (of_group("platform.confluent.io/v1beta1", &topic("t", "")), "API group platform.confluent.io"),
        (of_group("kafka.banzaicloud.io/v1alpha1", ALICE), "API group kafka.banzaicloud.io"),
        (of_group("example.com/v1", SETTINGS), "API group example.com"),
        (of_group("kafka.strimzi.io/v1", "kind: Topic"), "\"Topic\" is not a kind"),
        (topic("t", "partitions: 2.5"), "expected a whole number"),
        ("kind: KafkaTopic\nmetadata:".to_owned(), "expected fields below it"),
        (annotated("labels: {spec: {partitions: 3}}"), "metadata.labels.spec is in the wrong place"),
        (annotated("strimzi.io/managed: 'false'"), "wrong place"),
        (annotated("labels: {strimzi.io/managed: 'false'}"), "not a label"),
        (annotated("annotations: {strimzi.io/manged: 'false'}"), "did you mean strimzi.io/managed?"),
        (annotated("annotations: {strimzi.io/pause-reconciliation: yes}"), "write \"true\" or \"false\""),
        (annotated("annotations: 'strimzi.io/managed=false'"), "KEY: VALUE"),
        (annotated("annotations: {strimzi.io/managed: 'false'}") + "\ntopicName: T", "wrong place"),
        (
            USER_OF_KUBECTL.replace("{secret:", "{quotas: {}, secret:"),
            "spec.template.quotas is in the wrong place",
        ),
        (topic("t", "config: {retention.ms: -1, retention.ms: 1}"), "spec.config.retention.ms appears twice"),
        ("kind: Secret\nkind: KafkaTopic\nkind: Service".to_owned(), "separate two documents with ---"),
        ("kind: List\nitems: []\nitems: [{kind: KafkaTopic}]".to_owned(), "items appears twice"),
        ("kind: List\nitems: [{kind: KafkaTopic, spec: {}, spec: {}}]".to_owned(), "spec appears twice"),
        ("kind: KafkaTopicList\nitem: [{kind: KafkaTopic}]".to_owned(), "needs a list of items"),
    ] {
        assert!(errors(&text).contains(why), "{why}: {}", errors(&text));
    }
}

#[test]
fn documents_of_other_programs_do_not_refuse_the_folder() {
    let folder = support::directory();
    let certificate =
        "apiVersion: cert-manager.io/v1\nkind: Certificate\nspec:\n  duration: 24h\n  duration: 24h\n";
    for (name, text) in [
        ("all.yaml", format!("{certificate}---\n{}", topic("orders", ""))),
        ("list.yaml", "kind: List\nitems: [{kind: Secret, data: {a: 1, a: 2}}]".to_owned()),
        ("kustomization.yaml", "resources: [all.yaml]\nnamespace: a\nnamespace: b".to_owned()),
        ("kustomization.yml", "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization".to_owned()),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let mut files = Files::default();
    files.add_path(folder.path());
    assert_eq!(
        files.notes().collect::<Vec<_>>(),
        ["no use here: kind Certificate, kind Kustomization, kind Secret"]
    );
    assert_eq!((files.errors, files.wanted.topics.len()), (vec![], 1));
}

#[test]
fn other_forms_of_the_same_topic_are_read() {
    let plain = "{kind: KafkaTopic, metadata: {name: t}, spec: {partitions: 2}}";
    let versions = ["kafka.strimzi.io/v1alpha1", "kafka.strimzi.io/v1beta2", "eventstreams.ibm.com/v1beta2"];
    let versions = versions.map(|version| plain.replacen('{', &format!("{{apiVersion: {version}, "), 1));
    for text in versions.into_iter().chain([
        format!("{{kind: List, items: [{{kind: KafkaTopicList, items: [{plain}]}}]}}"),
        plain.replace("partitions: 2", "<<: {partitions: 1}, partitions: 2"),
        plain.replace(
            "name: t",
            "name: t, annotations: {strimzi.io/managed: 'true', strimzi.io/pause-reconciliation: false}",
        ),
    ]) {
        assert_eq!(lines(&plan(&text, &Current::default())), ["+ topic t: partitions=2"], "{text}");
    }
}

#[test]
fn paused_topic_and_user_are_left_alone_with_a_note() {
    let pause = ", annotations: {strimzi.io/pause-reconciliation: 'True'}}\nspec";
    let text = (topic("old", "partitions: 3") + &topic("new", "") + ALICE).replace("}\nspec", pause);
    assert_eq!(lines(&plan(&text, &cluster(&topic("old", "")))), [""; 0]);
    let note = "left alone because of strimzi.io/pause-reconciliation: topic new, topic old, user alice";
    assert_eq!(files(&text).notes().collect::<Vec<_>>(), [note]);
}

#[test]
fn kustomization_that_changes_documents_is_an_error() {
    for field in ["patches: [{path: patch.yaml}]", "namePrefix: prod-", "resources: [../base]"] {
        let text = format!("kind: Kustomization\n{field}\n---\n{}", topic("t", ""));
        assert!(errors(&text).contains("kustomize build DIR"), "{field}");
    }
}

#[test]
fn topic_with_a_released_and_a_plain_document_is_an_error() {
    let released =
        "{kind: KafkaTopic, metadata: {name: t, annotations: {strimzi.io/managed: 'false'}}}\n---\n";
    for text in [topic("t", "") + released, released.to_owned() + &topic("t", "")] {
        assert!(errors(&text).contains("described twice"), "{text}");
    }
}

#[test]
fn rights_of_a_user_with_another_type_of_authentication_get_a_note() {
    let with_tls = ALICE.replace("scram-sha-512", "tls");
    let notes = plan(ALICE, &cluster(&with_tls)).notes;
    assert!(notes.iter().any(|note| note.starts_with("user CN=alice keeps its ACLs")), "{notes:?}");
}
