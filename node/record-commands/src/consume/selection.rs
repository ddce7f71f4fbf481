//! Which records pass the filter, and what their schemas make of them.

use super::{ConsumeArgs, schemas};
use highwater_client::ConsumedRecord;
use highwater_command_support::output::count;
use highwater_command_support::registry::Decoding;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_records::codec::{DecodedRecord, Decoder};
use highwater_records::filter::Filter;

pub(super) struct Selection<'a> {
    filter: Option<&'a Filter>,
    decoding: Option<Decoding>,
    /// False if only the filter sees what was decoded.
    prints_decoded: bool,
    /// Records that were left out although the filter could not see their value.
    unjudged: u64,
}

impl<'a> Selection<'a> {
    pub(super) fn new(
        args: &'a ConsumeArgs,
        cluster: &Client,
        is_for_reading: bool,
    ) -> Result<Self, CliError> {
        let filter = Some(&args.filter).filter(|filter| !filter.is_empty());
        let mut decoding = schemas::decoding(args, cluster, is_for_reading)?;
        let prints_decoded = decoding.is_some();
        if !prints_decoded && !args.raw && args.filter.needs_decoding() {
            decoding = Some(args.registry.decoding(&args.connect, cluster)?);
        }
        Ok(Self { filter, decoding, prints_decoded, unjudged: 0 })
    }

    /// Whether the record is printed as it is. This is all that a record costs without a filter and a schema.
    #[inline]
    pub(super) fn is_plain(&self, record: &ConsumedRecord) -> bool {
        self.filter.is_none() && !(self.decoding.is_some() && Decoder::is_needed_for(record))
    }

    /// What is printed beside the record's bytes or in their place; `None` if the filter leaves it out.
    pub(super) async fn select(&mut self, record: &ConsumedRecord) -> Option<DecodedRecord> {
        let decoded = match &mut self.decoding {
            Some(decoding) if Decoder::is_needed_for(record) => {
                decoding.decode(record, &record.lane.topic).await
            }
            _ => DecodedRecord::default(),
        };
        if let Some(filter) = self.filter
            && !decoded.passes(filter, record)
        {
            let is_undecoded = decoded.value.is_some_and(|value| value.json.is_err());
            self.unjudged += u64::from(is_undecoded && filter.needs_decoding());
            return None;
        }
        Some(if self.prints_decoded { decoded } else { DecodedRecord::default() })
    }

    /// Fails if records that match may have been left out.
    pub(super) fn check_complete(&self) -> Result<(), CliError> {
        if self.unjudged == 0 {
            return Ok(());
        }
        Err(CliError::new(format!(
            "the filter left out {} that could not be decoded and may match\n  \
             --schema-registry URL names another registry; --raw filters the bytes alone",
            count(self.unjudged, "record", "records")
        )))
    }
}
