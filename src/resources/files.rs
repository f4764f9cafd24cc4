//! Reads the files and the passwords beside them, and collects all their errors.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde_json::Value;
use strsim::osa_distance;

use super::Wanted;
use super::documents::{self, AuthenticationKind, SETTINGS, TOPIC, USER, UserSpec};
use crate::security::{Secret, password_in_first_line};
use crate::sys::read;

/// The files of a folder that are read.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Ends the search in a folder with a link to itself.
const DEPTH_MAX: usize = 16;

/// Why a file cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {cause}")]
pub struct FileError {
    /// The file, and the document in it.
    pub place: String,
    pub cause: String,
}

/// The files that were read so far.
#[derive(Debug, Default, PartialEq)]
pub struct Files {
    pub wanted: Wanted,
    /// With one of them, nothing may be applied.
    pub errors: Vec<FileError>,
    /// The manifests as they were read.
    pub texts: Vec<String>,
    /// How many documents were taken.
    pub documents: usize,
    /// The files in which something has no use here, by what it is.
    unused: BTreeMap<String, BTreeSet<String>>,
}

impl Files {
    /// Reads a file, or those in a folder and below it.
    pub fn add_path(&mut self, path: &Path) {
        self.add_below(path, 0);
    }

    fn add_below(&mut self, path: &Path, depth: usize) {
        let read = if !read::is_directory(path) {
            let folder = path.parent().unwrap_or(path);
            read::text(path).map(|text| self.add_text(&path.display().to_string(), folder, text))
        } else if depth < DEPTH_MAX {
            read::directory(path).map(|entries| {
                entries
                    .iter()
                    .filter(|(path, _)| is_read(path))
                    .for_each(|(path, _)| self.add_below(path, depth + 1));
            })
        } else {
            Err(std::io::Error::other("folders are nested too deeply"))
        };
        if let Err(error) = read {
            self.errors.push(FileError {
                place: path.display().to_string(),
                cause: format!("cannot read: {error}"),
            });
        }
    }

    /// Reads the text of the file `name`, whose passwords are in `folder`.
    pub fn add_text(&mut self, name: &str, folder: &Path, text: String) {
        let documents = documents::split(&text).unwrap_or_else(|cause| {
            self.errors.push(FileError { place: name.to_owned(), cause });
            Vec::new()
        });
        for (number, document) in (1..).zip(documents) {
            if let Err(cause) = self.add_document(name, folder, &document) {
                let place = match (field(&document, "/kind"), field(&document, "/metadata/name")) {
                    (Some(kind), Some(called)) => format!("{name}, {kind} {called}"),
                    _ => format!("{name}, document {number}"),
                };
                self.errors.push(FileError { place, cause });
            }
        }
        self.texts.push(text);
    }

    /// A sentence for each thing in the files that has no use here.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        self.unused.iter().map(|(what, files)| {
            let first = files.first().map_or("", String::as_str);
            let more = if files.len() > 1 { format!(" and {} more", files.len() - 1) } else { String::new() };
            format!("no use here: {what} ({first}{more})")
        })
    }

    fn add_document(&mut self, file: &str, folder: &Path, document: &Value) -> Result<(), String> {
        let kinds = [TOPIC, USER, SETTINGS];
        let kind = field(document, "/kind")
            .ok_or_else(|| format!("it has no kind: write one of {}", kinds.join(", ")))?;
        let managed = document.pointer("/metadata/annotations/strimzi.io~1managed");
        if kind == TOPIC && managed.is_some_and(|managed| managed == "false" || managed == false) {
            self.note(file, format!("a {kind} with strimzi.io/managed: false"));
            let name = field(document, "/spec/topicName").or(field(document, "/metadata/name"));
            self.wanted.unmanaged.extend(name.map(str::to_owned));
            return Ok(());
        }
        match kind {
            TOPIC => {
                let (name, spec) = self.read(file, document)?;
                self.wanted.add_topic(name, spec)
            }
            USER => self.add_user(file, folder, document),
            SETTINGS => {
                let (_, spec) = self.read(file, document)?;
                self.wanted.add_settings(spec)
            }
            // With --prune, what a misspelt kind hides would be deleted.
            _ if !kind.is_ascii()
                || kinds
                    .iter()
                    .any(|known| osa_distance(&known.to_lowercase(), &kind.to_lowercase()) <= 2) =>
            {
                Err(format!("{kind} is not a kind: write one of {}", kinds.join(", ")))
            }
            _ => {
                self.note(file, format!("kind {kind}"));
                Ok(())
            }
        }
    }

    fn add_user(&mut self, file: &str, folder: &Path, document: &Value) -> Result<(), String> {
        // The parser's error would repeat the password.
        let given = document.pointer("/spec/authentication/password");
        let is_reference =
            |given: &Value| given.pointer("/valueFrom/secretKeyRef").is_some_and(Value::is_object);
        if given.is_some_and(|given| !is_reference(given)) {
            return Err(
                "a password does not stand in a manifest: put it into a file USER.password beside it"
                    .to_owned(),
            );
        }
        let (name, spec) = self.read::<UserSpec>(file, document)?;
        let password = match &spec.authentication {
            Some(login) if login.kind == AuthenticationKind::Scram => match &login.password {
                Some(password) => {
                    let secret = &password.value_from.secret_key_ref;
                    let path = below(folder, &[&secret.name, &secret.key])
                        .ok_or("secretKeyRef has a path as a name")?;
                    Some(
                        password_in(&path)?
                            .ok_or_else(|| format!("its password is missing: {}", path.display()))?,
                    )
                }
                None => below(folder, &[&format!("{name}.password")])
                    .map_or(Ok(None), |path| password_in(&path))?,
            },
            Some(login) if login.kind == AuthenticationKind::Tls => {
                self.note(file, "the certificate that type: tls asks for; the user is CN=NAME".to_owned());
                None
            }
            _ => None,
        };
        self.wanted.add_user(name, spec, password)
    }

    /// The name and the `spec` of a document.
    fn read<S: DeserializeOwned + Default>(
        &mut self,
        file: &str,
        document: &Value,
    ) -> Result<(String, S), String> {
        let (document, unused) = documents::read::<S>(document)?;
        unused.into_iter().for_each(|path| self.note(file, path));
        self.documents += 1;
        Ok((document.metadata.name, document.spec.unwrap_or_default()))
    }

    fn note(&mut self, file: &str, what: String) {
        self.unused.entry(what).or_default().insert(file.to_owned());
    }
}

/// Hidden entries are left out: a mounted ConfigMap has each of its files a second time below `..data`.
fn is_read(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    let is_manifest =
        path.extension().is_some_and(|found| EXTENSIONS.iter().any(|it| found.eq_ignore_ascii_case(it)));
    !is_hidden && (is_manifest || read::is_directory(path))
}

fn field<'d>(document: &'d Value, pointer: &str) -> Option<&'d str> {
    document.pointer(pointer)?.as_str()
}

/// `None` if a name would lead out of the folder.
fn below(folder: &Path, names: &[&str]) -> Option<PathBuf> {
    let is_name = |name: &&str| !name.contains('/') && *name != "..";
    names.iter().all(is_name).then(|| folder.join(names.join("/")))
}

/// `None` if there is no such file.
fn password_in(path: &Path) -> Result<Option<Secret>, String> {
    match read::text(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        Ok(text) => match password_in_first_line(&text) {
            "" => Err(format!("the password in {} is empty", path.display())),
            password => Ok(Some(password.into())),
        },
    }
}
