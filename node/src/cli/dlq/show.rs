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
use highwater_operations::dead_letters::memory::Memory;
use highwater_operations::dead_letters::reading::{DeadLetter, Reading, Selection, Story};
use highwater_operations::dead_letters::sent::Sent;
use highwater_records::codec::{CodecOptions, DecodedRecord, RecordPart};
use serde::Serialize;
use std::io::{self, Write};

/// Flags of `highwater dlq show`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater dlq show dlq.billing --since '1h ago'
  highwater dlq show dlq.billing --message rejected --json | jq .value")]
pub(in crate::cli) struct ShowArgs {
    /// Name of the dead-letter topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    #[command(flatten)]
    selection: Selection,
    /// Do not decode keys and values that name a schema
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
    story: Story,
    timestamp: i64,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
    #[serde(flatten)]
    decoded: DecodedRecord,
}

impl DeadLetterView {
    fn new(letter: &DeadLetter, decoded: DecodedRecord, sent: &SortedMap<PartitionIndex, Sent>) -> Self {
        let text = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).into_owned();
        let DeadLetter { record, headers, .. } = letter;
        Self {
            partition: record.lane.partition.0,
            offset: record.offset.0,
            story: letter.story(sent),
            timestamp: letter.record_time().0,
            key: record.key.as_ref().map(text),
            value: record.value.as_ref().map(text),
            headers: headers.iter().map(|h| (text(&h.key), h.value.as_ref().map(text))).collect(),
            decoded,
        }
    }

    /// Formats the origin and cause, the record, and the last member's failure reason, each on its own line. Indents
    /// continuation lines, so that they do not look like another dead letter.
    fn lines(&self) -> String {
        let time = datetime::format(highwater_core::time::Timestamp(self.story.given_up_ms));
        let again = match self.story.redrives {
            0 => String::new(),
            1 => ", sent back once before".to_owned(),
            times => format!(", sent back {times} times before"),
        };
        let mark = if self.story.is_sent_back { " (sent back)" } else { "" };
        let exit_code = self.story.exit_code.map(|code| format!("exit code {code}"));
        let member_reason = self.story.reason.as_ref().map(|reason| reason.trim_end().replace('\n', "\n  "));
        let reason = exit_code.into_iter().chain(member_reason).collect::<Vec<_>>().join(": ");
        let reason = if reason.is_empty() { reason } else { format!("\n{reason}") };
        let text = format!(
            "{}:{}{mark}  {time}  {}-{} at {}, group {}{again}: {}\n{}{}{reason}",
            self.partition,
            self.offset,
            self.story.from_topic,
            self.story.from_partition,
            self.story.from_offset,
            self.story.group,
            self.story.message,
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
        let mut shown = 0;
        let mut decoding = args.registry.decoding(&args.connect, &cluster, args.codec)?;
        let sent = Memory::open(&cluster, &args.topic).await?.sent();
        let mut reading = Reading::begin(&cluster, &args.topic, &SortedMap::new(), &args.selection).await?;
        while let Some(letters) = reading.next().await? {
            shown += letters.len();
            for letter in &letters {
                let decoded =
                    if args.raw { DecodedRecord::default() } else { decoding.decode(&letter.record).await };
                let letter = DeadLetterView::new(letter, decoded, &sent);
                match output.is_json() {
                    true => json_line(&mut out, &letter)?,
                    false => out.write_all(plain(&letter.lines()).as_bytes())?,
                }
            }
        }
        let others = reading.others;
        if others > 0 {
            note(format!("{others} records of {} are not dead-letter records", args.topic));
        }
        if shown == 0 {
            note("there are no such dead-letter records");
        }
        Ok(out.flush()?)
    })
}
