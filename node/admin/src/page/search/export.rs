//! All hits of a search as a file, with whole keys and values.

use super::{AbortReason, RunningSearch};
use highwater_core::replica::Isolation;
use highwater_records::export;
use highwater_records::reader::ScanEvent;
use serde::Deserialize;

/// The buffer size that triggers a write. Decoded records can be much larger than the chunk that contained them.
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Format {
    Jsonl,
    Csv,
}

impl Format {
    pub(super) const fn media_type(self) -> &'static str {
        match self {
            Self::Jsonl => "application/x-ndjson",
            Self::Csv => "text/csv; charset=utf-8",
        }
    }
}

/// Writes the export, and fails if records are missing. An HTTP/1.0 proxy hides an aborted response, so the file also
/// reports the failure in an unterminated last line.
pub(super) async fn write(
    mut running: RunningSearch,
    format: Format,
    isolation: Isolation,
) -> Result<(), AbortReason> {
    let outcome = write_hits(&mut running, format, isolation).await;
    if let Err(reason @ (AbortReason::Gap(_) | AbortReason::Failed(_) | AbortReason::Json(_))) = &outcome {
        running.write(format!("The export is incomplete. {reason}").into()).await?;
    }
    outcome
}

async fn write_hits(
    running: &mut RunningSearch,
    format: Format,
    isolation: Isolation,
) -> Result<(), AbortReason> {
    let mut buffer =
        if format == Format::Csv { export::csv_head(isolation).into_bytes() } else { Vec::new() };
    loop {
        if !buffer.is_empty() {
            running.write(std::mem::take(&mut buffer)).await?;
        }
        let chunk = match running.search.next().await? {
            Some(ScanEvent::Records(chunk)) => chunk,
            Some(ScanEvent::Gap(gap)) => return Err(AbortReason::Gap(gap.to_string())),
            None => break,
        };
        let states = running.reader.chunk_states(&chunk).await;
        for (record, state) in chunk.records.iter().zip(states) {
            let decoded = running.previewer.decoder.decode(record).await;
            match format {
                Format::Csv => {
                    buffer
                        .extend_from_slice(export::csv_line(record, &decoded, isolation, state)?.as_bytes());
                }
                Format::Jsonl => {
                    export::write_json(&mut buffer, record, &decoded, state)?;
                    buffer.push(b'\n');
                }
            }
            if buffer.len() >= CHUNK_BYTES {
                running.write(std::mem::take(&mut buffer)).await?;
            }
        }
    }
    match running.search.selector.undecoded_note() {
        Some(note) => {
            Err(AbortReason::Gap(format!("{note} `highwater consume --json` prints the other hits.")))
        }
        None => Ok(()),
    }
}
