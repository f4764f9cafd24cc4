//! The objects that an overlay or the chart generates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use harness::{peers, process, skip};
use parking_lot::Mutex;
use serde_json::Value;

pub const CHART: &str = "deploy/helm/ketcd";

/// The overlays. The chart has an [`example`] for each.
pub const OVERLAYS: [&str; 10] = [
    "dev",
    "cluster",
    "production-brokers",
    "external-gateway",
    "external-nodeport",
    "external-loadbalancer",
    "monitoring",
    "backup-keep-data",
    "resources",
    "tiered",
];

/// A program that `tests/setup/deploy.sh` installs. `None`: the test is skipped.
pub fn program(name: &str) -> Option<PathBuf> {
    let path = peers().join("deploy").join(name);
    if !path.is_file() {
        skip(&format!("{} is not there: run tests/setup/deploy.sh", path.display()));
        return None;
    }
    Some(path)
}

/// The objects of an overlay.
pub fn overlay(name: &str) -> Option<Vec<Value>> {
    overlay_in(&format!("deploy/kubernetes/overlays/{name}"))
}

/// The objects of an overlay in another directory. Each is rendered once for all tests.
pub fn overlay_in(directory: &str) -> Option<Vec<Value>> {
    static RENDERED: Mutex<BTreeMap<String, Vec<Value>>> = Mutex::new(BTreeMap::new());
    let mut rendered = RENDERED.lock();
    if !rendered.contains_key(directory) {
        let objects =
            render(&["kustomize", directory])?.unwrap_or_else(|error| panic!("{directory}: {error}"));
        rendered.insert(directory.to_owned(), objects);
    }
    rendered.get(directory).cloned()
}

/// The objects of the chart with a values file, or helm's error.
pub fn chart(values: &Path) -> Option<Result<Vec<Value>, String>> {
    chart_in(Path::new(CHART), values)
}

/// The same for a copy of the chart.
pub fn chart_in(folder: &Path, values: &Path) -> Option<Result<Vec<Value>, String>> {
    release_of(folder, "ketcd", values)
}

/// The same for a release of another name.
pub fn release_of(folder: &Path, release: &str, values: &Path) -> Option<Result<Vec<Value>, String>> {
    render(&["helm", folder.to_str().unwrap(), release, "ketcd", values.to_str().unwrap()])
}

/// What helm prints after an installation.
pub fn notes(values: &Path) -> Option<String> {
    let notes = render(&["notes", CHART, "ketcd", "ketcd", values.to_str().unwrap()])?.unwrap();
    Some(notes[0].as_str().unwrap().to_owned())
}

/// The values that give the objects of an overlay.
pub fn example(overlay: &str) -> PathBuf {
    let name = match overlay {
        "production-brokers" => "production",
        "backup-keep-data" => "backup",
        other => other,
    };
    format!("{CHART}/examples/{name}.yaml").into()
}

fn render(arguments: &[&str]) -> Option<Result<Vec<Value>, String>> {
    let output = process::command(program("render")?).args(arguments).output().unwrap();
    Some(if output.status.success() {
        Ok(serde_json::from_slice(&output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    })
}

/// The objects of a kind.
pub fn of_kind<'a>(objects: &'a [Value], kind: &str) -> Vec<&'a Value> {
    objects.iter().filter(|object| object["kind"] == kind).collect()
}

/// The one object of a kind and name.
pub fn named<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = of_kind(objects, kind).into_iter().find(|object| object["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

/// The entries of a list; empty if the list is missing.
pub fn entries(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
