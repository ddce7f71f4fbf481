//! Structs and fields that this release added to `highwater_client::messages`.

use highwater_client::messages::*;

has_fields!(BrokerActivity { release: String });
