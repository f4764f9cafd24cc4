//! `ketcd dev --tiered`: a folder in the data directory is the store.

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::read;
use ketcd_config as config;
use ketcd_log::format::file_names::DEV_BUCKET as FOLDER;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::DevArgs;
use crate::prelude::*;

/// What has a meaning in a URL or in the value of a setting.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'?').add(b'#').add(b'$').add(b'{');

/// Adds the object store's settings to the `--set` arguments, unless the user has chosen other values. A
/// store folder from an earlier start is used even without `--tiered`, because it has the only copy of some
/// records. Without `--data`, the folder is in the first log directory.
pub fn add_settings(args: &mut DevArgs) -> Outcome {
    let (settings, _) = config::inspect(&args.load_options());
    let data = args.data.clone().or_else(|| config::log_dirs(&settings).into_iter().next());
    let folder = data.unwrap_or_default().join(FOLDER);
    if !args.tiered && !read::exists(&folder) {
        return Ok(());
    }
    if settings.store().url.is_none() {
        let created = Volume::open(&folder).and_then(|_| std::path::absolute(&folder));
        let folder = created.map_err(|error| Error::cannot_write(&folder, &error))?;
        let url = format!("file://{}", utf8_percent_encode(&folder.to_string_lossy(), ESCAPED));
        // It comes first, so that a URL of the user that is not valid is still reported.
        args.set.insert(0, ("remote.storage.url".to_owned(), url));
    }
    let interval = "remote.log.manager.task.interval.ms";
    if !settings.is_set_by_user(interval) {
        args.set.push((interval.to_owned(), "500".to_owned()));
    }
    Ok(())
}

/// The line of the start screen; empty without a store.
pub fn line(url: Option<&str>) -> String {
    url.map(|url| format!("  store      {url}, for topics with remote.storage.enable=true\n"))
        .unwrap_or_default()
}
