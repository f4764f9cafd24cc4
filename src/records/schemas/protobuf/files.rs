//! Compiles the `.proto` files of a schema, reduced to what decoding needs.
//!
//! Options, services and extensions are removed. Options can be nested without limit, which would overflow the compiler's stack, and the
//! files that define them are often not in the registry.

use std::collections::HashMap;

use anyhow::{Context as _, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::FileDescriptor;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use protox::Compiler;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};

use crate::schemas::NAME_BYTES_MAX;
use crate::schemas::registry::Sources;

/// The common ones of the files that Confluent's serializers import without registering them.
const BUILT_IN: &[(&str, &str)] = &[
    (
        "confluent/type/decimal.proto",
        "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "google/type/date.proto",
        "package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }",
    ),
    ("google/type/decimal.proto", "package google.type; message Decimal { string value = 1; }"),
    (
        "google/type/latlng.proto",
        "package google.type; message LatLng { double latitude = 1; double longitude = 2; }",
    ),
    (
        "google/type/money.proto",
        "package google.type; message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "google/type/timeofday.proto",
        "package google.type; message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
];

/// The most imports of a file. One that is not known costs a file of its own.
const IMPORTS_MAX: usize = 200;

pub fn compile(sources: &Sources) -> Result<FileDescriptor> {
    let files = sources.files.iter().map(|(name, text)| Ok((name.clone(), parse(name, text)?)));
    let mut resolver = ChainFileResolver::new();
    resolver.add(GoogleFileResolver::new());
    resolver.add(Files(files.collect::<Result<_>>()?));
    let (root, _) = sources.files.last().context("the schema is empty")?;
    let pool = Compiler::with_file_resolver(resolver).open_file(root)?.descriptor_pool();
    pool.get_file_by_name(root).context("the schema is empty")
}

struct Files(HashMap<String, FileDescriptorProto>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Some(file) = self.0.get(name) {
            return Ok(File::from_file_descriptor_proto(file.clone()));
        }
        // An unknown file is empty, so it is an error only if a field needs one of its types.
        let text = BUILT_IN.iter().find(|(known, _)| *known == name).map_or("", |(_, text)| text);
        File::from_source(name, &format!("syntax = \"proto3\"; {text}"))
    }
}

/// Some serializers register a compiled file in Base64, and some registries return it so.
fn parse(name: &str, text: &str) -> Result<FileDescriptorProto> {
    let mut file = match BASE64_STANDARD.decode(text) {
        Ok(compiled) => FileDescriptorProto::decode(compiled.as_slice())?,
        Err(_) => File::from_source(name, text)?.into(),
    };
    ensure!(file.dependency.len() <= IMPORTS_MAX, "a file has more than {IMPORTS_MAX} imports");
    (file.name, file.options, file.source_code_info) = (Some(name.to_owned()), None, None);
    (file.service, file.extension) = (Vec::new(), Vec::new());
    let scope = file.package().len();
    ensure!(scope <= NAME_BYTES_MAX, "a name is too long");
    reduce(&mut file.message_type, &mut file.enum_type, scope)?;
    Ok(file)
}

/// `scope` is the length of the full name of what contains these types.
fn reduce(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto], scope: usize) -> Result<()> {
    for enumeration in enums {
        enumeration.options.insert(Default::default()).allow_alias = Some(true);
        enumeration.value.iter_mut().for_each(|value| value.options = None);
    }
    for message in messages {
        let scope = scope + 1 + message.name().len();
        ensure!(scope <= NAME_BYTES_MAX, "a name is too long");
        (message.extension, message.extension_range) = (Vec::new(), Vec::new());
        message.options.iter_mut().for_each(|options| options.uninterpreted_option.clear());
        message.field.iter_mut().for_each(|field| field.options = None);
        message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        reduce(&mut message.nested_type, &mut message.enum_type, scope)?;
    }
    Ok(())
}
