//! `ketcd topic produce`: writes one record for each line of stdin or a file, or the whole input as one
//! record.

use std::io::{IsTerminal as _, Read};
use std::path::Path;

use ketcd_base::sys::files::read;
use ketcd_operations::client::records::Acks;
use ketcd_protocol::records::compression::Codec;
use ketcd_records::format::Pattern;
use ketcd_records::produce::encoding::{Encoding, SchemaChoice};
use ketcd_records::produce::input::LineFormat;
use ketcd_records::produce::sender::Written;
use ketcd_records::produce::{Producer, Sent, Settings, records};

use super::consume::decoding::RegistryArgs;
use super::consume::format::RecordFormat;
use super::meter::Meter;
use crate::prelude::*;
use crate::terminal::input::{acks, codec};

/// Options of `ketcd topic produce`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  echo hi | ketcd topic produce hello
  ketcd topic produce orders -f orders.txt -k : -z zstd -H source=import      # lines of KEY:VALUE
  ketcd topic consume a --from start -e -o json | ketcd topic produce b -i json

Each line is a record; `--whole -f order.json` sends a file as one record. Records with a key go to the same \
partition as with Java clients (murmur2).")]
pub struct ProduceArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Read from this file instead of stdin; - also means stdin
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<String>,
    /// Write the whole file or stdin as one record, with its line breaks
    #[arg(long, conflicts_with_all = ["key_separator", "escaped_separator"])]
    whole: bool,
    /// json: lines as `ketcd topic consume -o json` prints them, with key, value, headers and timestamp
    #[arg(
        short = 'i',
        long,
        value_name = "plain|json",
        value_enum,
        hide_possible_values = true,
        conflicts_with_all = ["key_separator", "key", "null"]
    )]
    input: Option<RecordFormat>,
    /// With -i json: write each record to the partition that its line names
    #[arg(long, requires = "input", conflicts_with = "partition")]
    keep_partitions: bool,
    /// With -i json: give the records the present time instead of the timestamps in their lines
    #[arg(long, requires = "input")]
    new_timestamps: bool,
    /// Split each line at the first SEP into key and value
    #[arg(
        short = 'k',
        long,
        value_name = "SEP",
        conflicts_with = "key",
        value_parser = clap::builder::NonEmptyStringValueParser::new()
    )]
    key_separator: Option<String>,
    /// The same with escapes such as \t, as in kcat
    #[arg(
        short = 'K',
        value_name = "SEP",
        conflicts_with_all = ["key_separator", "key", "input"],
        value_parser = unescaped
    )]
    escaped_separator: Option<Box<[u8]>>,
    /// Key of all records
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Header of all records (repeatable; order and repeated names are kept)
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE", value_parser = key_value)]
    headers: Vec<(String, String)>,
    /// Write empty keys and values as null
    #[arg(short = 'Z', long = "null")]
    null: bool,
    /// Write to this partition
    #[arg(short = 'p', long, value_name = "N")]
    partition: Option<i32>,
    /// Compression of batches
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    compression: Codec,
    /// Acknowledgements to wait for: 0, 1 or all
    #[arg(
        long,
        value_name = "ACKS",
        default_value = "all",
        hide_possible_values = true,
        value_parser = acks()
    )]
    acks: Acks,
    /// Maximum size of a batch, in bytes before compression
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 10)]
    batch_bytes: usize,
    /// Avoid duplicates after retries, with an idempotent producer
    #[arg(long)]
    idempotent: bool,
    #[command(flatten)]
    encode: EncodeArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Reads the escapes of `--format`.
fn unescaped(text: &str) -> Result<Box<[u8]>, String> {
    Ok(Pattern::parse(&text.replace('%', "%%"))?.constant().ok_or("it is empty")?.into())
}

#[derive(Debug, clap::Args)]
struct EncodeArgs {
    /// Encode JSON with the latest schemas of the subjects TOPIC-value and, if it exists, TOPIC-key
    #[arg(long, requires = "schema_registry")]
    encode: bool,
    /// With --encode: another subject for values
    #[arg(long, value_name = "NAME", requires = "encode")]
    value_subject: Option<String>,
    /// With --encode: another subject for keys
    #[arg(long, value_name = "NAME", requires = "encode")]
    key_subject: Option<String>,
    /// With --encode: the Protobuf message of values, if several fit
    #[arg(long, value_name = "NAME", requires = "encode")]
    value_message: Option<String>,
    /// With --encode: the Protobuf message of keys, if several fit
    #[arg(long, value_name = "NAME", requires = "encode")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl EncodeArgs {
    /// `None` without `--encode`.
    async fn encoding(&self, topic: &str) -> Outcome<Option<Encoding>> {
        if !self.encode && self.registry.is_named_by_option() {
            return Err(Error::invalid("--schema-registry needs --encode")
                .help("without both, lines are written as they are"));
        }
        if !self.encode {
            return Ok(None);
        }

        let key = SchemaChoice { subject: self.key_subject.clone(), message: self.key_message.clone() };
        let value = SchemaChoice { subject: self.value_subject.clone(), message: self.value_message.clone() };
        let encoding = Encoding::load(&self.registry.decoder()?, topic, &key, &value).await?;
        for encoder in encoding.key.iter().chain([&encoding.value]) {
            message!("encoding with schema {} of subject {}", encoder.schema_id, encoder.subject);
        }
        Ok(Some(encoding))
    }
}

/// What was written, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Produced<'a> {
    topic: &'a str,
    records: u64,
    partitions: Vec<Written>,
}

/// Runs the command.
pub async fn run(args: ProduceArgs) -> Outcome {
    args.explain_habits();
    let encoding = args.encode.encoding(&args.topic).await?;
    let settings = args.settings();
    let producer =
        Producer::open(connect(&args.common.connect).await?, &settings).await?.with_encoding(encoding);
    let (input, is_typed) = args.open_input()?;

    let size_bytes = read::size_of_file(args.path().unwrap_or(Path::new("/dev/stdin")));
    // No meter while the records are typed on a terminal.
    let is_watched = std::io::stderr().is_terminal() && !std::io::stdin().is_terminal();
    let mut meter = Meter::start("produced", args.path().is_some() || is_watched);
    let mut show =
        |sent: Sent| meter.show(sent.records, sent.bytes, size_bytes.map(|size| (sent.input_bytes, size)));
    let written = producer.write_lines(input, args.line_format(is_typed), &mut show).await?;

    let produced = Produced {
        topic: &args.topic,
        records: written.iter().map(|written| written.records).sum(),
        partitions: written,
    };
    args.common.output.print(&produced, |_| {
        message!("produced {} to {}", records(&produced.partitions), args.topic);
        Screen::default()
    })
}

impl ProduceArgs {
    /// In kcat and rpk, `-k` is the key. A separator seldom has letters or digits.
    fn explain_habits(&self) {
        if let Some(separator) =
            self.key_separator.as_ref().filter(|text| text.contains(char::is_alphanumeric))
        {
            message!(
                "warning: -k is the separator: each line is split at {separator:?} into key and value; --key \
                 gives all records one key"
            );
        }
    }

    fn settings(&self) -> Settings {
        Settings {
            topic: self.topic.clone(),
            headers: self.headers.clone(),
            partition: self.partition,
            keep_partitions: self.keep_partitions,
            compression: self.compression,
            acks: self.acks,
            batch_bytes: self.batch_bytes,
            idempotent: self.idempotent,
            new_timestamps: self.new_timestamps,
            warn: |text| message!("warning: {text}"),
        }
    }

    /// The input file, or `None` for stdin.
    fn path(&self) -> Option<&Path> {
        self.file.as_deref().filter(|file| *file != "-").map(Path::new)
    }

    /// Returns the input, and whether it is a terminal.
    fn open_input(&self) -> Outcome<(Box<dyn Read + Send>, bool)> {
        let (is_typed, input): (bool, Box<dyn Read + Send>) = match self.path() {
            Some(path) => {
                let file = read::open(path).map_err(|error| Error::cannot_read(path, &error))?;
                (file.is_terminal(), Box::new(file))
            }
            None => (std::io::stdin().is_terminal(), Box::new(std::io::stdin())),
        };
        if is_typed {
            let unit = if self.whole { "all lines are one record" } else { "one record a line" };
            message!("{unit}; Ctrl-D ends");
        }
        Ok((input, is_typed))
    }

    fn line_format(&self, is_typed: bool) -> LineFormat {
        LineFormat {
            is_json: self.input == Some(RecordFormat::Json),
            separator: self
                .escaped_separator
                .clone()
                .map(Vec::from)
                .or(self.key_separator.clone().map(Vec::from)),
            key: self.key.clone().map(String::into_bytes),
            null: self.null,
            is_whole: self.whole,
            is_typed,
            warn: Some(|text| message!("warning: {text}")),
        }
    }
}
