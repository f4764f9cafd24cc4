//! Topologies that are refused, and the numbers of partitions of the others.

use super::*;

/// Parses a subtopology such as `orders ~by-user ~fixed:3 > out #changelog`. `~` marks a repartition topic,
/// and `=` as the first word joins all inputs.
fn part(id: usize, text: &str) -> Subtopology {
    let (inputs, outputs) = text.split_once('>').unwrap_or((text, ""));
    let internal = |word: &str| {
        let (name, partitions) = word.split_once(':').unwrap_or((word, "0"));
        InternalTopic { name: name.into(), partitions: partitions.parse().unwrap(), ..Default::default() }
    };
    let mut part = Subtopology { id: id.to_string().into(), ..Subtopology::default() };
    for word in inputs.split_whitespace().filter(|word| *word != "=") {
        match word.strip_prefix('~') {
            Some(topic) => part.repartition_sources.push(internal(topic)),
            None => part.source_topics.push(word.into()),
        }
    }
    for word in outputs.split_whitespace() {
        match word.strip_prefix('#') {
            Some(topic) => part.changelogs.push(internal(topic)),
            None => part.repartition_sinks.push(word.into()),
        }
    }
    if text.starts_with('=') {
        let all = |count: usize| (0..count as i16).collect();
        part.copartition_groups.push(CopartitionGroup {
            source_topics: all(part.source_topics.len()),
            repartition_sources: all(part.repartition_sources.len()),
            ..CopartitionGroup::default()
        });
    }
    part
}

fn topology(parts: &[&str]) -> Topology {
    Topology { epoch: 0, subtopologies: parts.iter().enumerate().map(|(id, text)| part(id, text)).collect() }
}

fn layout(parts: &[&str], topics: &[(&str, i32)]) -> Layout {
    let topology = topology(parts);
    validate(&topology).unwrap();
    Layout::new(&topology, &|name| topics.iter().find(|(it, _)| *it == name).map(|(_, count)| *count))
}

/// The internal topics that would be created.
fn created(parts: &[&str], topics: &[(&str, i32)]) -> String {
    let missing = layout(parts, topics).missing;
    Vec::from_iter(missing.iter().map(|topic| format!("{}:{}", topic.name, topic.partitions))).join(" ")
}

fn problem(parts: &[&str], topics: &[(&str, i32)]) -> (i8, String) {
    let layout = layout(parts, topics);
    assert_eq!(layout.tasks(&part(0, parts[0])), 0);
    layout.problem.map(|status| (status.code, status.detail)).unwrap()
}

#[test]
fn repartition_topic_gets_the_largest_input_of_its_writer_and_a_changelog_that_of_its_reader() {
    let topics = [("a", 2), ("b", 6)];
    assert_eq!(
        created(&["~second > #log", "a b > first", "~first > second"], &topics),
        "first:6 log:6 second:6"
    );
    assert_eq!(created(&["a b > r", "~r:3 > #log"], &topics), "log:3 r:3");
}

#[test]
fn join_imposes_the_source_topic_then_a_fixed_number_then_the_largest() {
    let topics = [("a", 2), ("b", 6), ("c", 4)];
    assert_eq!(created(&["b > r", "= c ~r > #log"], &topics), "log:4 r:4");
    assert_eq!(created(&["a > x", "b > y", "= ~x:3 ~y"], &topics), "x:3 y:3");
    assert_eq!(created(&["a > x", "b > y", "= ~x ~y"], &topics), "x:6 y:6");
}

#[test]
fn cycle_of_a_foreign_key_join_is_resolved_from_its_sources() {
    let parts = ["= left ~response > request", "= right ~request > response #log"];
    assert_eq!(created(&parts, &[("left", 3), ("right", 5)]), "log:5 request:5 response:3");
}

#[test]
fn group_has_tasks_when_all_its_topics_fit() {
    let parts = ["a b > #log #a"];
    let layout = layout(&parts, &[("a", 2), ("b", 6), ("log", 6)]);
    assert_eq!((layout.tasks(&part(0, parts[0])), layout.partitions("a"), layout.problem), (6, 2, None));
}

#[test]
fn each_problem_has_its_status_and_names_the_topics() {
    let missing = "Source topics b, c, d and 1 additional topic are missing.";
    assert_eq!(problem(&["a b c d e > #log"], &[("a", 1)]), (1, missing.to_owned()));
    let unequal = "Following topics do not have the same number of partitions: [{a=1, b=2}]";
    assert_eq!(problem(&["= a b"], &[("a", 1), ("b", 2)]), (2, unequal.to_owned()));
    let (code, fixed) = problem(&["= a ~r:2"], &[("a", 1)]);
    assert!(code == 2 && fixed.contains("[2] of repartition topic [r] doesn't match"), "{fixed}");
    let existing = "Existing topic log has different number of partitions: expected 1, found 2";
    assert_eq!(problem(&["a > #log #other"], &[("a", 1), ("log", 2)]), (2, existing.to_owned()));
    assert_eq!(problem(&["a > #log"], &[("a", 1)]), (3, "Internal topics are missing: log".to_owned()));
    assert!(layout(&["a > #log #other"], &[("a", 1), ("log", 2)]).missing.is_empty());
}

#[test]
fn invalid_topology_is_refused_with_its_reason() {
    let changed = |change: fn(&mut Subtopology)| {
        let mut topology = topology(&["= a", "b"]);
        change(&mut topology.subtopologies[0]);
        topology
    };
    for (topology, reason) in [
        (topology(&["~r"]), "no subtopology writes it"),
        (topology(&["~x > y", "~y > x"]), "cycle"),
        (topology(&["> r"]), "No source topics"),
        (topology(&["a > #log:3"]), "undefined partition count"),
        (topology(&["~r:-1"]), "negative"),
        (topology(&["a", "b a"]), "Two subtopologies read topic a."),
        (changed(|part| part.id = "1".into()), "have the id 1"),
        (changed(|part| part.copartition_groups[0].source_topics = vec![1]), "copartition group"),
        (changed(|part| part.copartition_groups[0].repartition_sources = vec![-1]), "copartition group"),
        (changed(|part| part.source_topics = vec!["t".repeat(200).into(); 6_000]), "bytes"),
    ] {
        let refused = validate(&topology).unwrap_err();
        assert_eq!(refused.error, ErrorCode::StreamsInvalidTopology);
        assert!(refused.message.contains(reason), "{refused:?}");
    }
    let pattern = changed(|part| part.source_patterns = vec![".*".into()]);
    assert_eq!(validate(&pattern).unwrap_err().error, ErrorCode::InvalidRequest);
}

#[test]
fn longest_chain_is_resolved_against_the_order_of_its_ids() {
    let mut parts = Vec::from_iter((0..20_000).map(|n| format!("~r{} > r{n}", n + 1)));
    parts.push("a > r20000".to_owned());
    let layout = layout(&Vec::from_iter(parts.iter().map(String::as_str)), &[("a", 3)]);
    assert_eq!((layout.missing.len(), layout.partitions("r1")), (20_000, 3));
}
