//! `highwater dlq show`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{json_line, note, plain};
use highwater_command_support::registry::RegistryArgs;
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::dead_letters::history::RedriveHistory;
use highwater_operations::dead_letters::offset_set::OffsetSet;
use highwater_operations::dead_letters::reader::{
    DeadLetter, DeadLetterDetails, DeadLetterReader, Selection,
};
use highwater_records::codec::{CodecOptions, DecodedRecord, RecordPart};
use serde::Serialize;
use std::io::{self, Write};

/// Flags of `highwater dlq show`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater dlq show dlq.billing--from.orders --since '1h ago'
  highwater dlq show dlq.billing--from.orders --message rejected --json | jq .value")]
pub(in crate::cli) struct ShowArgs {
    /// Name of the dead-letter topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    #[command(flatten)]
    selection: Selection,
    /// Do not decode keys and values that are encoded with a schema
    #[arg(long, conflicts_with = "schema_registry")]
    raw: bool,
    #[command(flatten)]
    codec: CodecOptions,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct DeadLetterView {
    partition: i32,
    offset: i64,
    #[serde(flatten)]
    details: DeadLetterDetails,
    timestamp: i64,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
    #[serde(flatten)]
    decoded: DecodedRecord,
}

impl DeadLetterView {
    fn new(
        dead_letter: &DeadLetter,
        decoded: DecodedRecord,
        sent: &SortedMap<PartitionIndex, OffsetSet>,
    ) -> Self {
        let text = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).into_owned();
        let DeadLetter { record, headers, .. } = dead_letter;
        Self {
            partition: record.lane.partition.0,
            offset: record.offset.0,
            details: dead_letter.details(sent),
            timestamp: dead_letter.record_time().0,
            key: record.key.as_ref().map(text),
            value: record.value.as_ref().map(text),
            headers: headers.iter().map(|h| (text(&h.key), h.value.as_ref().map(text))).collect(),
            decoded,
        }
    }

    /// Formats the origin and cause, the record, and the last member's failure reason, each on its own line. Indents
    /// continuation lines, so that they do not look like another dead letter.
    fn lines(&self) -> String {
        let time = datetime::format(highwater_core::time::Timestamp(self.details.given_up_ms));
        let again = match self.details.redrives {
            0 => String::new(),
            1 => ", sent back once before".to_owned(),
            times => format!(", sent back {times} times before"),
        };
        let mark = if self.details.is_sent_back { " (sent back)" } else { "" };
        let exit_code = self.details.exit_code.map(|code| format!("exit code {code}"));
        let member_reason =
            self.details.reason.as_ref().map(|reason| reason.trim_end().replace('\n', "\n  "));
        let reason = exit_code.into_iter().chain(member_reason).collect::<Vec<_>>().join(": ");
        let reason = if reason.is_empty() { reason } else { format!("\n{reason}") };
        let text = format!(
            "{}:{}{mark}  {time}  {}-{} at {}, group {}{again}: {}\n{}{}{reason}",
            self.partition,
            self.offset,
            self.details.from_topic,
            self.details.from_partition,
            self.details.from_offset,
            self.details.group,
            self.details.message,
            self.decoded
                .text(RecordPart::Key)
                .or(self.key.as_deref())
                .map(|key| format!("{key} = "))
                .unwrap_or_default(),
            self.decoded.text(RecordPart::Value).or(self.value.as_deref()).unwrap_or("(no value)")
        );
        text.replace('\n', "\n    ") + "\n"
    }
}

/// Prints the selected dead letters.
pub(in crate::cli) fn run(args: &ShowArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|cluster| async move {
        let mut out = io::stdout();
        let mut printed_count = 0;
        let mut decoding = args.registry.decoding(&args.connect, &cluster, args.codec)?;
        let sent = RedriveHistory::open(&cluster, &args.topic).await?.sent();
        let mut reader =
            DeadLetterReader::begin(&cluster, &args.topic, &SortedMap::new(), &args.selection).await?;
        while let Some(dead_letters) = reader.next().await? {
            printed_count += dead_letters.len();
            for dead_letter in &dead_letters {
                let decoded = if args.raw {
                    DecodedRecord::default()
                } else {
                    decoding.decode(&dead_letter.record).await
                };
                let dead_letter = DeadLetterView::new(dead_letter, decoded, &sent);
                match output.is_json() {
                    true => json_line(&mut out, &dead_letter)?,
                    false => out.write_all(plain(&dead_letter.lines()).as_bytes())?,
                }
            }
        }
        let others = reader.others;
        if others > 0 {
            note(format!("{others} records of {} are not dead-letter records", args.topic));
        }
        if printed_count == 0 {
            note("there are no such dead-letter records");
        }
        Ok(out.flush()?)
    })
}
