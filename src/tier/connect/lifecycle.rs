//! What a bucket of S3 does with objects by itself: versioning, and lifecycle rules. `object_store` only
//! signs these requests.

use std::error::Error;
use std::time::Duration;

use object_store::ClientOptions;
use object_store::aws::AmazonS3;
use object_store::client::{
    HttpConnector as _, HttpRequest, HttpRequestBody, HttpResponse, ReqwestConnector,
};
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer as _};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The storage classes whose objects cannot be read without a restore.
const ARCHIVES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
/// The folders of a cluster.
const FOLDERS: [&str; 3] = ["store/", "backup/", "topics/"];
const SIGNATURE_LASTS: Duration = Duration::from_mins(15);

type LifecycleError = Box<dyn Error + Send + Sync>;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Lifecycle {
    pub is_versioned: bool,
    /// Without the permission to read the rules, only one that expires all objects of the cluster is found.
    pub are_rules_known: bool,
    pub expires_old_versions: bool,
    /// The names of the rules that expire or archive objects of the cluster.
    pub harmful_rules: Vec<String>,
}

pub(crate) struct LifecycleReader {
    pub bucket: AmazonS3,
    pub prefix: Path,
    pub options: ClientOptions,
}

impl LifecycleReader {
    pub async fn read(&self, probe: &Path) -> object_store::Result<Lifecycle> {
        self.try_read(probe).await.map_err(|source| object_store::Error::Generic { store: "S3", source })
    }

    async fn try_read(&self, probe: &Path) -> Result<Lifecycle, LifecycleError> {
        let rules =
            self.get(&Path::default(), SignedUrlOptions::new().with_query([("lifecycle", "")])).await?;
        let mut lifecycle = match rules.status().as_u16() {
            200 => Lifecycle::of_rules(&rules.into_body().bytes().await?, self.prefix.as_ref())?,
            status => Lifecycle { are_rules_known: status == 404, ..Lifecycle::default() },
        };

        // The headers of an object need no further permission.
        let probe: Path = self.prefix.parts().chain(probe.parts()).collect();
        let object = self.get(&probe, SignedUrlOptions::new()).await?;
        if !object.status().is_success() {
            return Err(object.status().to_string().into());
        }

        let header = |name| object.headers().get(name)?.to_str().ok();
        lifecycle.is_versioned = header("x-amz-version-id").is_some_and(|version| version != "null");
        if !lifecycle.are_rules_known {
            let rule = header("x-amz-expiration").and_then(|expiry| expiry.split_once("rule-id="));
            lifecycle.harmful_rules.extend(rule.map(|(_, name)| name.trim_matches('"').to_owned()));
        }
        Ok(lifecycle)
    }

    async fn get(&self, path: &Path, query: SignedUrlOptions) -> Result<HttpResponse, LifecycleError> {
        let url = self.bucket.signed_url_opts(Method::GET, path, SIGNATURE_LASTS, &query).await?;
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = url.as_str().parse()?;

        let client = ReqwestConnector::default().connect(&self.options)?;
        Ok(client.execute(request).await?)
    }
}

impl Lifecycle {
    /// Reads the response to GetBucketLifecycleConfiguration.
    fn of_rules(xml: &[u8], prefix: &str) -> Result<Self, LifecycleError> {
        let configuration: Configuration = quick_xml::de::from_reader(xml)?;
        let path_of = |folder| format!("{prefix}/{folder}").trim_start_matches('/').to_owned();

        let mut lifecycle = Self { are_rules_known: true, ..Self::default() };
        for rule in &configuration.rule {
            let Some(chosen) = rule.chosen_prefix() else { continue };
            let overlaps = |folder: String| folder.starts_with(chosen) || chosen.starts_with(&folder);
            if rule.is_harmful() && FOLDERS.map(path_of).into_iter().any(overlaps) {
                lifecycle.harmful_rules.push(rule.id.clone());
            }
        }

        let is_covered =
            |folder: String| configuration.rule.iter().any(|rule| rule.expires_old_versions_in(&folder));
        lifecycle.expires_old_versions = ["backup/", "topics/"].map(path_of).into_iter().all(is_covered);
        Ok(lifecycle)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Configuration {
    rule: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Rule {
    #[serde(rename = "ID")]
    id: String,
    status: String,
    /// The older form of a filter.
    prefix: String,
    filter: Filter,
    expiration: Action,
    transition: Vec<Action>,
    noncurrent_version_expiration: Option<Action>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Filter {
    prefix: String,
    tag: Vec<IgnoredAny>,
    object_size_greater_than: u64,
    object_size_less_than: u64,
    and: Option<Box<Self>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Action {
    days: u64,
    date: String,
    storage_class: String,
    newer_noncurrent_versions: u64,
}

impl Rule {
    fn filter(&self) -> &Filter {
        self.filter.and.as_deref().unwrap_or(&self.filter)
    }

    /// No name is written twice, so a rule that keeps some versions of each object keeps all.
    fn expires_old_versions_in(&self, folder: &str) -> bool {
        let keeps_none = self
            .noncurrent_version_expiration
            .as_ref()
            .is_some_and(|expiry| expiry.newer_noncurrent_versions == 0);
        let chooses_all_sizes =
            self.filter().object_size_greater_than == 0 && self.filter().object_size_less_than == 0;
        keeps_none
            && chooses_all_sizes
            && self.chosen_prefix().is_some_and(|chosen| folder.starts_with(chosen))
    }

    /// `None` if the rule is disabled, or only for objects with tags, which brokers do not set.
    fn chosen_prefix(&self) -> Option<&str> {
        let filter = self.filter();
        if self.status != "Enabled" || !filter.tag.is_empty() {
            return None;
        }
        Some(if filter.prefix.is_empty() { &self.prefix } else { &filter.prefix })
    }

    fn is_harmful(&self) -> bool {
        let archives =
            self.transition.iter().any(|transition| ARCHIVES.contains(&&*transition.storage_class));
        archives || self.expiration.days > 0 || !self.expiration.date.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRY: &str = "<Expiration><Days>30</Days></Expiration>";

    fn lifecycle(filter: &str, action: &str) -> Lifecycle {
        let rule = format!("<Rule><ID>r</ID><Status>Enabled</Status>{filter}{action}</Rule>");
        let xml = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
        Lifecycle::of_rules(xml.as_bytes(), "prod").unwrap()
    }

    fn is_harmful(filter: &str, action: &str) -> bool {
        lifecycle(filter, action).harmful_rules == ["r"]
    }

    #[test]
    fn rule_that_leaves_some_old_versions_does_not_count() {
        let expires = |filter, kept| {
            let days = "<NoncurrentDays>1</NoncurrentDays>";
            let action = format!("<NoncurrentVersionExpiration>{days}{kept}</NoncurrentVersionExpiration>");
            lifecycle(filter, &action).expires_old_versions
        };
        assert!(expires("<Prefix>prod/</Prefix>", ""));
        assert!(!expires("<Prefix>prod/topics/</Prefix>", ""));
        assert!(!expires("<Filter><ObjectSizeLessThan>9</ObjectSizeLessThan></Filter>", ""));
        assert!(!expires("", "<NewerNoncurrentVersions>3</NewerNoncurrentVersions>"));
    }

    #[test]
    fn rule_is_harmful_only_if_it_chooses_objects_of_the_cluster() {
        assert!(is_harmful("<Filter/>", EXPIRY));
        assert!(is_harmful("<Filter><And><Prefix>prod/topics/a</Prefix></And></Filter>", EXPIRY));
        assert!(!is_harmful("<Prefix>production/</Prefix>", EXPIRY));
        assert!(!is_harmful("<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>", EXPIRY));
    }

    #[test]
    fn rule_is_harmful_only_if_it_expires_or_archives_current_objects() {
        let transition =
            |class| format!("<Transition><Days>9</Days><StorageClass>{class}</StorageClass></Transition>");
        assert!(is_harmful("", &transition("GLACIER")));
        assert!(!is_harmful("", &transition("GLACIER_IR")));
        assert!(!is_harmful(
            "",
            "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
        ));
    }
}
