//! Compiles the `.proto` files of a schema, reduced to what decoding needs.
//!
//! Options, services and extensions are removed. Options can be nested without limit, which would overflow
//! the compiler's stack, and the files that define them are often not in the registry.

use std::collections::HashMap;

use anyhow::{Context as _, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use protox::Compiler;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};

use super::indexes::MapEntries;
use super::{ProtobufSchema, built_in, editions, names};
use crate::NAME_BYTES_MAX;
use crate::registry::{Purpose, Sources};

/// The most imports of a file. One that is not known costs a file of its own.
const IMPORTS_MAX: usize = 200;

pub fn compile(sources: &Sources) -> Result<ProtobufSchema> {
    let mut files = HashMap::new();
    let mut edition = None;
    let mut map_entries = MapEntries::Skipped;
    for (name, text) in &sources.files {
        // Some serializers register a compiled file in Base64, and some registries return it so.
        let parsed = match BASE64_STANDARD.decode(text) {
            Ok(compiled) => parse_compiled(&compiled, sources.purpose)?,
            Err(_) => parse_text(name, text, sources.purpose)?,
        };
        edition = parsed.edition.or(edition);
        // The schema itself is the last file.
        map_entries = parsed.map_entries;
        files.insert(name.clone(), reduce_file(name, parsed.file)?);
    }

    let mut resolver = ChainFileResolver::new();
    resolver.add(GoogleFileResolver::new());
    resolver.add(Files(files));
    let root = &sources.files.last().context("the schema is empty")?.0;
    let pool = Compiler::with_file_resolver(resolver).open_file(root)?.descriptor_pool();
    let file = pool.get_file_by_name(root).context("the schema is empty")?;
    Ok(ProtobufSchema { file, map_entries, edition })
}

struct Files(HashMap<String, FileDescriptorProto>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Some(file) = self.0.get(name) {
            return Ok(File::from_file_descriptor_proto(file.clone()));
        }
        File::from_source(name, &built_in::source(name))
    }
}

struct Parsed {
    file: FileDescriptorProto,
    map_entries: MapEntries,
    edition: Option<String>,
}

fn parse_compiled(compiled: &[u8], purpose: Purpose) -> Result<Parsed> {
    let mut file = FileDescriptorProto::decode(compiled)?;
    let mut edition = None;
    // The compiler panics at a syntax that it does not know. No syntax means proto2.
    match file.syntax() {
        "proto3" => {}
        "" | "proto2" => file.syntax = None,
        "editions" => {
            file.syntax = None;
            edition = Some(editions::of_compiled(compiled)?);
        }
        other => bail!("the syntax {other:?} is not known"),
    }

    if let Some(edition) = &edition
        && purpose == Purpose::Encoding
    {
        editions::check_encodable(edition, &editions::text_of_compiled(compiled)?)?;
    }
    Ok(Parsed { file, map_entries: MapEntries::Counted, edition })
}

fn parse_text(name: &str, text: &str, purpose: Purpose) -> Result<Parsed> {
    // The text that a registry makes of a compiled file declares the entries of maps as messages.
    let map_entries =
        if text.contains("option map_entry") { MapEntries::Counted } else { MapEntries::Skipped };
    let error = match with_any_names(name, text) {
        Ok(file) => return Ok(Parsed { file: file.into(), map_entries, edition: None }),
        Err(error) => error,
    };

    let rewritten = editions::rewrite(text)?.ok_or(error)?;
    let edition = rewritten.edition;
    if purpose == Purpose::Encoding {
        editions::check_encodable(&edition, text)?;
    }
    let file =
        with_any_names(name, &rewritten.text).with_context(|| format!("Protobuf edition {edition}"))?;
    Ok(Parsed {
        file: FileDescriptorProto { syntax: None, ..file.into() },
        map_entries,
        edition: Some(edition),
    })
}

fn with_any_names(name: &str, text: &str) -> Result<File> {
    File::from_source(name, text).or_else(|_| Ok(File::from_source(name, &names::made_valid(text)?)?))
}

fn reduce_file(name: &str, mut file: FileDescriptorProto) -> Result<FileDescriptorProto> {
    ensure!(file.dependency.len() <= IMPORTS_MAX, "a file has more than {IMPORTS_MAX} imports");
    file.name = Some(name.to_owned());
    file.options = None;
    file.source_code_info = None;
    file.service = Vec::new();
    file.extension = Vec::new();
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
        message.extension = Vec::new();
        message.extension_range = Vec::new();
        if let Some(options) = &mut message.options {
            let is_entry = options.map_entry() || options.uninterpreted_option.iter().any(marks_map_entry);
            // The crate panics at an entry without a key or a value.
            let has_field = |number| message.field.iter().any(|field| field.number() == number);
            options.map_entry = Some(is_entry && has_field(1) && has_field(2));
            options.uninterpreted_option.clear();
        }
        message.field.iter_mut().for_each(|field| field.options = None);
        message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        reduce(&mut message.nested_type, &mut message.enum_type, scope)?;
    }
    Ok(())
}

fn marks_map_entry(option: &UninterpretedOption) -> bool {
    matches!(option.name.as_slice(), [name] if name.name_part == "map_entry")
        && option.identifier_value() == "true"
}
