//! All hits of a search as a file, with whole keys and values.

use super::{Break, Running};
use highwater_client::ConsumedRecord;
use highwater_records::codec::{DecodedRecord, RecordPart};
use highwater_records::search::{News, export};
use serde::Deserialize;

/// Decoded records can be much longer than those of one turn were.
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

    fn write(
        self,
        out: &mut Vec<u8>,
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
    ) -> serde_json::Result<()> {
        if self == Self::Csv {
            let line =
                export::csv_line(record, decoded.json(RecordPart::Key), decoded.json(RecordPart::Value))?;
            out.extend_from_slice(line.as_bytes());
            return Ok(());
        }
        if decoded.key.is_none() && decoded.value.is_none() {
            export::write_json(out, record)?;
        } else {
            serde_json::to_writer(&mut *out, &decoded.beside(record))?;
        }
        out.push(b'\n');
        Ok(())
    }
}

/// Missing records are an error. A proxy that speaks HTTP/1.0 hides that an answer breaks off, so the file says it, too: in a last
/// line without an end.
pub(super) async fn write(mut running: Running, format: Format) -> Result<(), Break> {
    let outcome = write_hits(&mut running, format).await;
    if let Err(why @ (Break::Gap(_) | Break::Failed(_) | Break::Json(_))) = &outcome {
        running.write(format!("The export is incomplete. {why}").into()).await?;
    }
    outcome
}

async fn write_hits(running: &mut Running, format: Format) -> Result<(), Break> {
    let mut chunk = if format == Format::Csv { export::CSV_HEAD.into() } else { Vec::new() };
    loop {
        let hits = match running.news.recv().await.ok_or(Break::Stopped)? {
            News::Turn(hits, _) => hits,
            News::Undecoded(_) => continue,
            News::Gap(why) => return Err(Break::Gap(why)),
            News::End(outcome) => return outcome.map_err(Break::Failed),
        };
        for record in hits {
            let decoded = running.schemas.decode(&record).await;
            format.write(&mut chunk, &record, &decoded)?;
            if chunk.len() >= CHUNK_BYTES {
                running.write(std::mem::take(&mut chunk)).await?;
            }
        }
        if !chunk.is_empty() {
            running.write(std::mem::take(&mut chunk)).await?;
        }
    }
}
