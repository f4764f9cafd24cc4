//! Folders that lie side by side must not import each other, directly or through others.

use std::collections::{BTreeMap, BTreeSet};

use super::source::Source;

/// For each folder, the folders beside it that it imports, with one of the importing files.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

/// The imports that are part of a circle.
pub fn broken(sources: &[Source]) -> Vec<String> {
    let imports = imports(sources);
    let all = imports.iter().flat_map(|(from, all)| all.iter().map(move |(to, file)| (from, to, file)));
    all.filter(|(from, to, _)| reaches(&imports, to, from))
        .map(|(from, to, file)| format!("{file}: uses {to}, which needs {from}"))
        .collect()
}

fn imports(sources: &[Source]) -> Imports {
    let product = || sources.iter().filter(|source| source.path.starts_with("src/") && !source.is_test_file);
    let folders: BTreeSet<&str> =
        product().filter_map(|source| source.path.strip_suffix("/mod.rs")).collect();
    let mut imports = Imports::new();
    for source in product() {
        let own = source.module();
        for used in source.paths_used() {
            // The two modules that lie side by side.
            let Some(at) = own.iter().zip(&used).position(|(own, used)| own != used) else { continue };
            let from = own[..=at].join("/");
            let to = used[..=at].join("/");
            if folders.contains(from.as_str()) && folders.contains(to.as_str()) {
                imports.entry(from).or_default().insert(to, source.path.clone());
            }
        }
    }
    imports
}

fn reaches(imports: &Imports, start: &String, goal: &String) -> bool {
    let mut seen = BTreeSet::new();
    let mut next = vec![start];
    while let Some(folder) = next.pop() {
        next.extend(imports.get(folder).into_iter().flat_map(BTreeMap::keys).filter(|to| seen.insert(*to)));
    }
    seen.contains(goal)
}
