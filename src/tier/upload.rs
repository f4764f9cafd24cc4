//! The upload of one object. After a failed call it continues with the parts that the store lacks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, MultipartUpload, ObjectStoreExt as _, PutPayload, PutPayloadMut};

use super::connect::Connection;
use super::error::{TierError, TierResult};
use super::store::{Bucket as _, Store};

/// The size of all parts but the last. S3 needs at least 5 MiB, and some of its relatives equal sizes.
pub const PART_BYTES: usize = 8 << 20;
/// The most concurrent parts of one upload.
const PARTS_MAX: usize = 2;
/// A store may need minutes to join the parts.
const COMPLETION_TIMEOUT: Duration = Duration::from_mins(10);

pub(super) struct Upload {
    name: String,
    /// The bytes after the full parts.
    rest: PutPayloadMut,
    /// The parts that the store has not confirmed, by their index.
    unsent: BTreeMap<usize, PutPayload>,
    part_count: usize,
    /// `None` until the first part is sent, and for an object of one part.
    session: Option<Session>,
    state: State,
}

enum Session {
    Bucket {
        id: MultipartId,
        sent: BTreeMap<usize, PartId>,
    },
    /// A file takes each part once, in order.
    Folder(Box<dyn MultipartUpload>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Sending,
    /// The completion was requested, and may have succeeded without a response.
    Completing,
    Complete,
    /// The parts that were sent are of no use.
    Failed,
}

impl Upload {
    pub fn new(name: String) -> Self {
        Self {
            name,
            rest: PutPayloadMut::new(),
            unsent: BTreeMap::new(),
            part_count: 0,
            session: None,
            state: State::Sending,
        }
    }

    /// Adds bytes to the object, without copying them.
    pub fn push(&mut self, mut bytes: Bytes) {
        while !bytes.is_empty() {
            if self.rest.content_length() == PART_BYTES {
                self.end_part();
            }
            let room = PART_BYTES - self.rest.content_length();
            self.rest.push(bytes.split_to(room.min(bytes.len())));
        }
    }

    fn end_part(&mut self) {
        self.unsent.insert(self.part_count, std::mem::take(&mut self.rest).freeze());
        self.part_count += 1;
    }

    pub fn sent_parts(&self) -> usize {
        self.part_count - self.unsent.len()
    }

    /// Whether the method that has failed can be called again.
    pub fn can_continue(&self) -> bool {
        self.state != State::Failed
    }

    /// Sends parts if enough of them wait.
    pub async fn flush(&mut self, store: &Store) -> TierResult {
        while self.unsent.len() >= PARTS_MAX {
            if let Err(error) = self.send_parts(store).await {
                return Err(self.note_failure(store, error).await);
            }
        }
        Ok(())
    }

    /// Sends the rest, and makes the object visible.
    pub async fn finish(&mut self, store: &Store) -> TierResult {
        if !self.rest.is_empty() {
            self.end_part();
        }

        if self.state != State::Complete
            && let Err(error) = self.send_rest(store).await
        {
            return Err(self.note_failure(store, error).await);
        }
        self.state = State::Complete;
        self.session = None;
        self.unsent.clear();
        Ok(())
    }

    /// Removes the parts that were sent. If this fails too, a lifecycle rule of the bucket removes them.
    pub async fn abort(self, store: &Store) {
        let Some(session) = self.session else { return };
        let aborted = store.call(&self.name, |connection, path| async move {
            match session {
                Session::Bucket { id, .. } => connection.parts()?.abort_multipart(&path, &id).await,
                Session::Folder(mut file) => file.abort().await,
            }
        });
        let _ = aborted.await;
    }

    async fn send_rest(&mut self, store: &Store) -> TierResult {
        if self.part_count <= 1 {
            return self.put_whole(store).await;
        }

        while !self.unsent.is_empty() {
            self.send_parts(store).await?;
        }
        self.complete(store).await
    }

    /// Writes an object of at most one part with a single request.
    async fn put_whole(&mut self, store: &Store) -> TierResult {
        store.check_writable()?;
        let whole = self.unsent.get(&0).cloned().unwrap_or_default();
        let put = store.call(&self.name, |connection, path| async move {
            connection.check_folder().await?;
            connection.objects.put(&path, whole).await
        });
        put.await.map(drop)
    }

    /// Sends the next few unsent parts.
    async fn send_parts(&mut self, store: &Store) -> TierResult {
        store.check_writable()?;
        let name = &self.name;
        let session = match &mut self.session {
            Some(session) => session,
            none => none.insert(store.call(name, begin_session).await?),
        };

        match session {
            Session::Bucket { id, sent } => {
                let mut calls = Vec::new();
                for (&index, part) in self.unsent.iter().take(PARTS_MAX) {
                    let id = &*id;
                    calls.push(store.call(name, move |connection, path| async move {
                        Ok((index, connection.parts()?.put_part(&path, id, index, part.clone()).await?))
                    }));
                }
                let results = join_all(calls).await;

                sent.extend(results.iter().flatten().cloned());
                self.unsent.retain(|index, _| !sent.contains_key(index));
                for result in results {
                    result?;
                }
                Ok(())
            }
            Session::Folder(file) => {
                let Some((_, part)) = self.unsent.pop_first() else { return Ok(()) };
                store.call(name, |_, _| file.put_part(part)).await
            }
        }
    }

    async fn complete(&mut self, store: &Store) -> TierResult {
        let Some(session) = &mut self.session else { return Ok(()) };
        // No other upload has this name, so an object with it shows that the earlier completion has
        // succeeded.
        if self.state == State::Completing && store.size_of(&self.name).await?.is_some() {
            return Ok(());
        }

        self.state = State::Completing;
        let limit = COMPLETION_TIMEOUT.max(store.config().request_timeout);
        let completed = store.call_within(limit, &self.name, |connection, path| async move {
            match session {
                Session::Bucket { id, sent } => {
                    let parts = sent.values().cloned().collect();
                    connection.parts()?.complete_multipart(&path, id, parts).await
                }
                Session::Folder(file) => file.complete().await,
            }
        });
        match completed.await {
            // The client has repeated a request whose response was lost.
            Err(_) if matches!(store.size_of(&self.name).await, Ok(Some(_))) => Ok(()),
            completed => completed.map(drop),
        }
    }

    /// Decides whether the upload can continue. Returns the error for the caller, which never says that
    /// records are missing.
    async fn note_failure(&mut self, store: &Store, error: TierError) -> TierError {
        store.note_failed_upload(&error).await;
        let error = match error {
            TierError::Missing(name) => {
                TierError::Store(format!("404 Not Found: the upload of {name} has failed"))
            }
            other => other,
        };

        if rejects_upload(&error.to_string()) || matches!(self.session, Some(Session::Folder(_))) {
            self.state = State::Failed;
        }
        error
    }
}

async fn begin_session(connection: Arc<Connection>, path: Path) -> object_store::Result<Session> {
    connection.check_folder().await?;
    Ok(match connection.parts() {
        Ok(parts) => Session::Bucket { id: parts.create_multipart(&path).await?, sent: BTreeMap::new() },
        Err(_) => Session::Folder(connection.objects.put_multipart(&path).await?),
    })
}

/// Whether the store has forgotten the upload, or would refuse the same request again.
fn rejects_upload(cause: &str) -> bool {
    const TRANSFER_ERRORS: [&str; 5] =
        ["RequestTimeout", "IncompleteBody", "ExpiredToken", "BadDigest", "Mismatch"];
    const REJECTING_STATUSES: [&str; 4] = ["400", "404", "409", "501"];

    let is_transfer_error = TRANSFER_ERRORS.iter().any(|code| cause.contains(code));
    let is_rejected =
        REJECTING_STATUSES.iter().any(|status| cause.starts_with(status)) || cause.contains("InvalidPart");
    is_rejected && !is_transfer_error
}
