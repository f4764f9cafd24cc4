//! URLs and credentials, tried with `ketcd doctor --store-only`.

use std::net::TcpListener;

use harness::bucket::{ACCESS_KEY, Action, Kind, SECRET_KEY};
use harness::{Bucket, Ports, directory, program, skip};

/// The variables with the endpoint and with the file of the credentials.
struct Variables {
    endpoint: &'static str,
    file: &'static str,
}

/// Returns the output, as an error after a failure.
fn doctor(bucket: &Bucket, url: &str, credentials: Option<&str>) -> Result<String, String> {
    let variables = Variables {
        endpoint: "KETCD_REMOTE_STORAGE_ENDPOINT",
        file: "KETCD_REMOTE_STORAGE_CREDENTIALS_FILE",
    };
    doctor_with(&variables, bucket, url, credentials)
}

/// A listener stands in for the clouds' metadata addresses, and must not be called.
fn doctor_with(
    variables: &Variables,
    bucket: &Bucket,
    url: &str,
    credentials: Option<&str>,
) -> Result<String, String> {
    let home = directory();
    let metadata = TcpListener::bind(Ports::reserve().address()).unwrap();
    let address = metadata.local_addr().unwrap().to_string();
    let mut command = program::command();
    command
        .args(["doctor", "--store-only"])
        .env_clear()
        .env("HOME", home.path())
        .env("KETCD_REMOTE_STORAGE_URL", url)
        .env(variables.endpoint, bucket.endpoint())
        .envs(["AWS_METADATA_ENDPOINT", "AZURE_MSI_ENDPOINT"].map(|name| (name, format!("http://{address}"))))
        .envs(["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|name| (name, &address)));
    if let Some(text) = credentials {
        let file = home.path().join("credentials");
        std::fs::write(&file, text.replace("<id>", ACCESS_KEY).replace("<secret>", SECRET_KEY)).unwrap();
        command.env(variables.file, file);
    }
    let output = command.output().unwrap();
    metadata.set_nonblocking(true).unwrap();
    metadata.accept().unwrap_err();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!text.contains(SECRET_KEY) && !text.contains("panicked"), "{text}");
    if output.status.success() { Ok(text) } else { Err(text) }
}

const KEYS: &str = "aws_access_key_id=<id>\naws_secret_access_key=<secret>";

fn with_bucket(test: impl FnOnce(&Bucket)) {
    match Bucket::start() {
        Ok(bucket) => test(&bucket),
        Err(why) => skip(&why),
    }
}

#[track_caller]
fn assert_fails(result: Result<String, String>, cause: &str) {
    let text = result.unwrap_err();
    assert!(text.contains(cause), "{cause:?} is not in:\n{text}");
}

#[test]
fn usual_spellings_of_credentials_are_read() {
    with_bucket(|bucket| {
        for text in [
            "\u{feff}[only]\r\n; keys\r\naws_access_key_id = <id> # ours\r\n\
             aws_secret_access_key: <secret>\r\n",
            "export AWS_ACCESS_KEY_ID=\"<id>\"\nexport AWS_SECRET_ACCESS_KEY='<secret>'\n",
            &format!("[default]\n{KEYS}\n\n[profile other]\naws_secret_access_key=other"),
        ] {
            assert_eq!(doctor(bucket, &bucket.url(), Some(text)).err(), None, "{text}");
        }
        assert!(bucket.list("doctor").is_empty());
    });
}

#[test]
fn refusal_of_the_store_is_named() {
    with_bucket(|bucket| {
        assert_fails(
            doctor(bucket, &bucket.url(), Some(&format!("{KEYS}-old"))),
            "credentials must be valid",
        );
        assert_fails(doctor(bucket, "s3://missing", Some(KEYS)), "create the bucket");
        bucket.treat(Action::Refuse, |call| call.kind == Kind::Delete);
        assert_fails(doctor(bucket, &bucket.url(), Some(KEYS)), "store delete: ");
    });
}

#[test]
fn missing_credentials_and_malformed_urls_are_refused_without_a_call() {
    with_bucket(|bucket| {
        for url in ["s3://bucket", "gs://bucket", "az://bucket"] {
            assert_fails(doctor(bucket, url, None), "there are no credentials");
        }
        for (url, text, cause) in [
            ("s3://bucket", "aws_secret_access_key=<secret>", "must have aws_access_key_id"),
            ("s3://bucket", "\n<secret>", "no NAME=VALUE in line 2"),
            ("s3://bucket", "[a]\nx=1\n[b]\nx=2", "no profile [default]"),
            ("gs://bucket", r#"{"private_key": "<secret>""#, "cannot be used"),
            ("az://bucket", "account_name=a\naccount_key=<secret>", "cannot be used"),
            ("bucket", KEYS, "must be a URL"),
            ("s3://127.0.0.1:9000/bucket", KEYS, "must name a bucket"),
            ("s3://bucket/a/../b", KEYS, "in its prefix"),
            (&format!("s3://id:{SECRET_KEY}@bucket"), KEYS, "must not have a login"),
            ("file://folder", KEYS, "absolute path"),
            ("file:///no/such/folder", KEYS, "cannot be used"),
        ] {
            assert_fails(doctor(bucket, url, Some(text)), cause);
        }
        assert!(bucket.calls().is_empty());
    });
}

#[test]
fn variables_of_aws_tools_work_and_a_role_that_is_not_assumed_is_named() {
    with_bucket(|bucket| {
        let variables = Variables { endpoint: "AWS_ENDPOINT_URL", file: "AWS_SHARED_CREDENTIALS_FILE" };
        let doctor = |text: &str| doctor_with(&variables, bucket, &bucket.url(), Some(text));
        assert!(!doctor(KEYS).unwrap().contains("warning"));

        let role = "role_arn=arn:aws:iam::1:role/r";
        assert!(doctor(&format!("{KEYS}\n{role}")).unwrap().contains("role_arn is not assumed"));
        assert_fails(
            doctor(&format!("[default]\n{role}\nsource_profile=keys\n[keys]\n{KEYS}")),
            "role_arn is not assumed",
        );
    });
}

#[test]
fn versioning_and_rules_that_expire_objects_are_found() {
    let bucket = match Bucket::start_alone() {
        Ok(bucket) => bucket,
        Err(why) => return skip(&why),
    };
    let doctor = || doctor(&bucket, &bucket.url(), Some(KEYS));
    let set_rule = |action| {
        let rule = format!(
            "<Rule><ID>tidy-up</ID><Status>Enabled</Status><Filter><Prefix/></Filter>{action}</Rule>"
        );
        bucket.configure("lifecycle", format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>"));
    };

    bucket.configure(
        "versioning",
        "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>".into(),
    );
    assert!(doctor().unwrap().contains("the bucket has versioning"));
    set_rule("<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>");
    assert!(!doctor().unwrap().contains("warning"));

    set_rule("<Expiration><Days>30</Days></Expiration>");
    assert_fails(doctor(), "tidy-up");
    // The least permissions do not show the rules.
    bucket.treat(Action::Answer(403, "AccessDenied"), |call| call.name.starts_with('/'));
    assert_fails(doctor(), "tidy-up");
}
