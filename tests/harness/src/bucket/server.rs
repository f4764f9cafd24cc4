//! A MinIO process with one bucket, and a client for it.

use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ClientOptions, ObjectStore as _, RetryConfig};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{ACCESS_KEY, BUCKET, REGION, SECRET_KEY};
use crate::{Ports, Process, TIMEOUT, directory, eventually_blocking, peers};

pub struct Server {
    pub process: Process,
    pub ports: Ports,
    pub client: AmazonS3,
    /// Runs the client and the proxies, so that they work while a test blocks its own runtime.
    runtime: Option<Runtime>,
    pub folder: TempDir,
}

impl Server {
    /// Starts the server and waits until its bucket can be listed. The error says that MinIO is not
    /// installed.
    pub fn start() -> Result<Self, String> {
        let ports = Ports::reserve();
        let folder = directory();
        let process = spawn(&ports, &folder)?;
        process.wait_for_line(0, "API:");
        // MinIO takes each folder of its drive for a bucket.
        std::fs::create_dir(folder.path().join("data").join(BUCKET)).expect("a new folder");
        let keys = format!("aws_access_key_id={ACCESS_KEY}\naws_secret_access_key={SECRET_KEY}\n");
        std::fs::write(folder.path().join("credentials"), keys).expect("a new file");
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let client = client(&format!("http://{}", ports.address()));
        let server = Self { process, ports, client, runtime: Some(runtime.expect("a runtime")), folder };
        eventually_blocking("MinIO serves", || {
            server.ask(|client| async move { client.list_with_delimiter(None).await })
        });
        Ok(server)
    }

    pub fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("it is only taken at the end")
    }

    /// Blocks until the calls of `work` are done. The caller may be inside of another runtime.
    pub fn ask<F>(&self, work: impl FnOnce(AmazonS3) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let work = work(self.client.clone());
        let (sender, result) = std::sync::mpsc::channel();
        self.runtime().spawn(async move { sender.send(work.await).is_ok() });
        result.recv().expect("the call ends")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // An ordinary drop panics inside of the test's runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn spawn(ports: &Ports, folder: &TempDir) -> Result<Process, String> {
    let program = peers().join("s3/bin/minio");
    if !program.is_file() {
        return Err(format!("{} is missing: run tests/setup/s3.sh", program.display()));
    }
    let path = |name| folder.path().join(name).display().to_string();
    let arguments = ["server", "--certs-dir", &path("certs"), "--address", &ports.address(), &path("data")];
    let mut process = Process::new("MinIO", program, &arguments);
    for (name, value) in [
        ("HOME", &*path("")),
        ("MINIO_ROOT_USER", ACCESS_KEY),
        ("MINIO_ROOT_PASSWORD", SECRET_KEY),
        // With these three it opens no other port and connects to nobody.
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
        ("MINIO_CALLHOME_ENABLE", "off"),
        // It reserves fewer buffers, and accepts a folder on the system's disk.
        ("MINIO_CI_CD", "1"),
    ] {
        process.set_environment(name, value);
    }
    process.spawn();
    Ok(process)
}

/// A client of the bucket that repeats no call.
pub fn client(endpoint: &str) -> AmazonS3 {
    // The client needs a provider also without TLS.
    ketcd::security::http::install_crypto_provider();
    AmazonS3Builder::new()
        .with_client_options(
            ClientOptions::new()
                .with_allow_http(true)
                .with_no_system_certificates(true)
                .with_timeout(TIMEOUT),
        )
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
        .with_endpoint(endpoint)
        .with_region(REGION)
        .with_bucket_name(BUCKET)
        .with_access_key_id(ACCESS_KEY)
        .with_secret_access_key(SECRET_KEY)
        .build()
        .expect("valid settings")
}
