//! Reads the files and the passwords beside them, and collects all their errors.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_base::types::TopicName;
use ketcd_security::{Secret, password_in_first_line};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::documents::{self, AuthenticationKind, TopicSpec, UserSpec};
use super::header::{self, Kind};
use super::yaml::{self, Parsed};
use super::{Desired, some_of};

/// The files of a folder that are read.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Kustomize needs no `kind` in these files.
const KUSTOMIZATIONS: [&str; 2] = ["kustomization.yaml", "kustomization.yml"];
/// The fields with which a kustomization changes the names or the `spec` of documents.
const CHANGES_DOCUMENTS: [&str; 8] = [
    "patches",
    "patchesStrategicMerge",
    "patchesJson6902",
    "replacements",
    "transformers",
    "components",
    "namePrefix",
    "nameSuffix",
];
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
    pub wanted: Desired,
    /// With one of them, nothing may be applied.
    pub errors: Vec<FileError>,
    /// The manifests as they were read.
    pub texts: Vec<String>,
    /// How many documents were taken.
    pub documents: usize,
    /// What is known to have no use here.
    unused: BTreeSet<String>,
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
                for (path, _) in entries.iter().filter(|(path, _)| is_read(path)) {
                    self.add_below(path, depth + 1);
                }
            })
        } else {
            Err(std::io::Error::other("folders are nested too deeply"))
        };
        if let Err(error) = read {
            let cause = format!("cannot read: {error}");
            self.errors.push(FileError { place: path.display().to_string(), cause });
        }
    }

    /// Reads the text of the file `name`, whose passwords are in `folder`.
    pub fn add_text(&mut self, name: &str, folder: &Path, text: String) {
        let documents = yaml::split(&text).unwrap_or_else(|cause| {
            self.errors.push(FileError { place: name.to_owned(), cause });
            Vec::new()
        });
        for (number, document) in (1..).zip(documents) {
            if let Err(cause) = self.add_document(name, folder, &document) {
                let place = match (field(&document.value, "/kind"), field(&document.value, "/metadata/name"))
                {
                    (Some(kind), Some(called)) => format!("{name}, {kind} {called}"),
                    _ => format!("{name}, document {number}"),
                };
                self.errors.push(FileError { place, cause });
            }
        }
        self.texts.push(text);
    }

    /// What the files have and an apply leaves out, in few lines.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let Desired { unmanaged, paused_topics, paused_users, .. } = &self.wanted;
        let users =
            paused_users.iter().filter(|name| !name.starts_with("CN=")).map(|name| format!("user {name}"));
        let paused: Vec<_> = paused_topics.iter().map(|name| format!("topic {name}")).chain(users).collect();
        let unmanaged: Vec<_> = unmanaged.iter().map(|name| format!("topic {name}")).collect();
        let lines = [
            ("no use here", Vec::from_iter(self.unused.iter().cloned()).join(", ")),
            ("left alone because of strimzi.io/pause-reconciliation", some_of(&paused, ", ")),
            ("left alone and never pruned because of strimzi.io/managed", some_of(&unmanaged, ", ")),
        ];
        lines.into_iter().filter(|(_, what)| !what.is_empty()).map(|(why, what)| format!("{why}: {what}"))
    }

    fn add_document(&mut self, file: &str, folder: &Path, document: &Parsed) -> Result<(), String> {
        let kind = if is_kustomization(file, &document.value) {
            Kind::Other("Kustomization")
        } else {
            header::kind(document)?
        };
        match kind {
            Kind::Topic => self.add_topic(&document.value),
            Kind::User => self.add_user(folder, &document.value),
            Kind::Settings => self.add_settings(&document.value),
            Kind::Other(kind) => {
                if kind == "Kustomization" {
                    check_kustomization(&document.value)?;
                }
                self.unused.insert(format!("kind {kind}"));
                Ok(())
            }
        }
    }

    fn add_topic(&mut self, document: &Value) -> Result<(), String> {
        let (name, mut spec) = self.read::<TopicSpec>(document)?;
        let name = spec.topic_name.take().unwrap_or(name);
        TopicName::new(&name).map_err(|error| error.to_string())?;
        let annotations = header::annotations(document)?;
        let Desired { topics, unmanaged, paused_topics, .. } = &self.wanted;
        if topics.contains_key(&name) || unmanaged.contains(&name) || paused_topics.contains(&name) {
            return Err(format!("topic {name} is described twice"));
        }
        if annotations.is_unmanaged {
            self.wanted.unmanaged.insert(name);
        } else if annotations.is_paused {
            self.wanted.paused_topics.insert(name);
        } else {
            self.wanted.add_topic(name, spec)?;
        }
        Ok(())
    }

    fn add_settings(&mut self, document: &Value) -> Result<(), String> {
        let (_, spec) = self.read(document)?;
        let annotations = header::annotations(document)?;
        if annotations.is_paused || annotations.is_unmanaged {
            return Err("Strimzi's annotations do not apply to ClusterSettings: remove them".to_owned());
        }
        self.wanted.add_settings(spec)
    }

    fn add_user(&mut self, folder: &Path, document: &Value) -> Result<(), String> {
        // The parser's error would repeat the password.
        let given = document.pointer("/spec/authentication/password");
        let is_reference =
            |given: &Value| given.pointer("/valueFrom/secretKeyRef").is_some_and(Value::is_object);
        if given.is_some_and(|given| !is_reference(given)) {
            return Err("a manifest must not contain a password: put it into a file USER.password beside it"
                .to_owned());
        }
        let (name, mut spec) = self.read::<UserSpec>(document)?;
        let name = spec.user_name.take().unwrap_or(name);
        if name.is_empty() {
            return Err("metadata.name is missing".to_owned());
        }
        let annotations = header::annotations(document)?;
        if annotations.is_unmanaged {
            self.unused.insert("strimzi.io/managed of a KafkaUser".to_owned());
        }
        if annotations.is_paused {
            // The cluster may still have the user with another type of authentication.
            self.wanted.paused_users.extend([format!("CN={name}"), name]);
            return Ok(());
        }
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
                self.unused
                    .insert("the certificate that type: tls asks for (the user is CN=NAME)".to_owned());
                None
            }
            _ => None,
        };
        self.wanted.add_user(name, spec, password)
    }

    /// The name and the `spec` of a document.
    fn read<S: DeserializeOwned + Default>(&mut self, value: &Value) -> Result<(String, S), String> {
        let (document, unused) = documents::read::<S>(value)?;
        let is_used = |path: &String| path == "metadata.annotations" && header::reads_all_annotations(value);
        self.unused.extend(unused.into_iter().filter(|path| !is_used(path)));
        self.documents += 1;
        Ok((document.metadata.name, document.spec.unwrap_or_default()))
    }
}

fn is_kustomization(file: &str, document: &Value) -> bool {
    let is_named =
        Path::new(file).file_name().is_some_and(|name| KUSTOMIZATIONS.iter().any(|it| name == *it));
    is_named && document.get("kind").is_none()
}

/// Fails if Kustomize would make other documents of the files than they have. A patch that is read as a whole
/// topic removes its settings.
fn check_kustomization(document: &Value) -> Result<(), String> {
    let is_set = |field: &&&str| {
        document.get(**field).is_some_and(|value| !value.is_null() && *value != Value::Array(Vec::new()))
    };
    let resources =
        ["resources", "bases"].into_iter().filter_map(|field| document.get(field)?.as_array()).flatten();
    let outside =
        resources.filter_map(Value::as_str).find(|path| path.starts_with("..") || path.contains("://"));
    match CHANGES_DOCUMENTS.iter().find(is_set).copied().or(outside) {
        Some(what) => Err(format!("only Kustomize can apply {what}: kustomize build DIR | ketcd apply -f -")),
        None => Ok(()),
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
