mod syntax;

use ketcd_base::types::{TopicId, TopicName};
use uuid::Uuid;

use super::*;

fn image(topics: &[(&str, u128, usize)]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for (name, id, partitions) in topics {
        let id = TopicId::new(Uuid::from_u128(*id)).unwrap();
        let name = TopicName::new(name).unwrap();
        let partition = ketcd_metadata::image::PartitionImage {
            replicas: Vec::new(),
            leader: None,
            leader_epoch: ketcd_base::types::LeaderEpoch(0),
            isr: Vec::new(),
            partition_epoch: ketcd_base::types::PartitionEpoch(0),
            ..ketcd_metadata::image::PartitionImage::assigned(Vec::new())
        };
        let partitions = (0..*partitions).map(|_| Arc::new(partition.clone())).collect();
        let topic = TopicImage { id, name: name.clone(), mod_revision: 1, deleting: false, partitions };
        image.topic_names.insert(name, id);
        image.topics.insert(id, Arc::new(topic));
    }
    image
}

fn matches(pattern: &str, topic: &str) -> bool {
    TopicPattern::new(pattern).unwrap().matches(topic)
}

#[test]
fn pattern_must_match_the_whole_name() {
    assert!(matches("orders.*", "orders-eu"));
    assert!(!matches("orders", "orders-eu"));
    assert!(!matches("eu", "orders-eu"));
    assert!(matches("a|ab", "ab"), "all alternatives are tried, not only the first");
    assert!(matches("^x$", "x"));
    assert!(matches("", ""));
}

#[test]
fn invalid_pattern_is_refused_with_kafkas_message() {
    let error = TopicPattern::new("foo(").unwrap_err();
    let text = error.to_string();
    assert!(text.starts_with("SubscribedTopicRegex `foo(` is not a valid regular expression: "), "{text}");
    assert_eq!(text.lines().count(), 1, "{text}");
    assert!(TopicPattern::new("a)(b").is_err(), "the added parentheses do not close the group");
    assert!(TopicPattern::new("(?=x)").is_err());
    assert!(TopicPattern::new(r"(a)\1").is_err());
}

#[test]
fn pattern_with_a_huge_compiled_form_is_refused() {
    assert!(TopicPattern::new("((a{1000}){1000}){1000}").is_err());
    assert!(TopicPattern::new(&"(".repeat(10_000)).is_err());
    assert!(TopicPattern::new(&format!("{}a{}", "(".repeat(5000), ")".repeat(5000))).is_err());
}

#[test]
fn pattern_of_1000_names_is_accepted() {
    let names: Vec<_> = (0..1000).map(|i| format!("a-topic-with-a-long-name-{i}")).collect();
    assert!(matches(&names.join("|"), "a-topic-with-a-long-name-999"));
}

#[test]
fn patterns_match_the_same_names_as_in_kafka() {
    let golden = include_str!("../../../../../tests/fixtures/golden/kafka-4.3.1/topic_patterns.txt");
    let mut lines = golden.lines().skip(1);
    let texts: Vec<_> = lines.next().unwrap().split('\t').skip(1).collect();
    let matches = |pattern: &TopicPattern| {
        texts.iter().map(|text| if pattern.matches(text) { '1' } else { '0' }).collect::<String>()
    };
    for line in lines {
        let (pattern, expected) = line.split_once('\t').unwrap();
        let got = TopicPattern::new(pattern).map_or_else(|_| "-".to_owned(), |pattern| matches(&pattern));
        assert_eq!(got, expected, "{pattern}");
    }
}

#[test]
fn internal_topics_match_like_all_others() {
    let image = image(&[("__consumer_offsets", 1, 1), ("orders", 2, 1), ("other", 3, 1)]);
    let found = TopicPattern::new(".*o[rn].*").unwrap().resolve(&image, &VisibleTopics::default()).unwrap();
    assert_eq!(found.iter().map(|n| &**n).collect::<Vec<_>>(), ["__consumer_offsets", "orders"]);
}

#[test]
fn topics_that_the_client_may_not_describe_do_not_match() {
    let image = image(&[("orders", 1, 1), ("orders-secret", 2, 1), ("other", 3, 1)]);
    let visible = VisibleTopics::new(|name| !name.ends_with("secret"));
    let found = TopicPattern::new("orders.*").unwrap().resolve(&image, &visible).unwrap();
    assert_eq!(found.iter().map(|n| &**n).collect::<Vec<_>>(), ["orders"]);
}

#[test]
fn pattern_that_matches_more_names_than_a_record_holds_is_refused() {
    let long = |i: usize| format!("{i:0>240}");
    let names: Vec<_> = (0..4000).map(long).collect();
    let topics: Vec<_> = names.iter().zip(1..).map(|(n, id)| (n.as_str(), id, 1)).collect();
    let image = image(&topics);
    let resolve = |pattern| TopicPattern::new(pattern).unwrap().resolve(&image, &VisibleTopics::default());
    assert_eq!(resolve(".*"), Err(TooManyTopics));
    assert_eq!(resolve(".*7").unwrap().len(), 400);
}

#[test]
fn hash_depends_only_on_the_subscribed_topics() {
    let before = image(&[("a", 1, 2), ("b", 2, 2), ("other", 3, 3)]);
    let hash = |image: &ClusterImage, names: &[&str]| metadata_hash(image, names.iter().copied());
    let both = hash(&before, &["a", "b"]);
    assert_eq!(both, hash(&before, &["b", "a"]));
    assert_eq!(both, hash(&before, &["a", "b", "not-there"]));
    assert_eq!(both, hash(&image(&[("a", 1, 2), ("b", 2, 2)]), &["a", "b"]));
    assert_ne!(both, hash(&before, &["a"]));
    assert_ne!(both, hash(&image(&[("a", 1, 3), ("b", 2, 2)]), &["a", "b"]), "a topic grew");
    assert_ne!(both, hash(&image(&[("a", 9, 2), ("b", 2, 2)]), &["a", "b"]), "a topic was recreated");
    assert_eq!(hash(&before, &[]), 0);
    assert_eq!(hash(&before, &["not-there"]), 0);
    let sizes = (1..=16).flat_map(|a| (1..=16).map(move |b| (a, b)));
    let grown = sizes.map(|(a, b)| hash(&image(&[("a", 1, a), ("b", 2, b)]), &["a", "b"]));
    assert_eq!(grown.collect::<std::collections::BTreeSet<_>>().len(), 256, "topics that change together");
    assert_eq!(hash(&before, &["a"]), STORED, "the log contains this hash: it must never change");
}

/// Computed independently for topic `a`, id 1, two partitions.
const STORED: i64 = -6_132_660_553_830_186_997;
