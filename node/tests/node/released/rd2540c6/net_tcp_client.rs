//! Items of `highwater_net_tcp::client` that no earlier folder names.

use highwater_client::{DecodeError, EncodeError, FailureCause};
use highwater_net_tcp::client::{ClientError, DeliveryError, SendError};
use std::io;

has_traits!(ClientError: From<highwater_client::ClientError> + From<io::Error> + From<DecodeError> + From<EncodeError>);

has_traits!(DeliveryError: Copy + std::fmt::Debug + Eq + Send + Sync);

fn delivery_error_shape(it: DeliveryError) {
    let DeliveryError { cause, may_be_appended } = it;
    let _: FailureCause = cause;
    let _: bool = may_be_appended;
}

has_traits!(SendError: From<ClientError> + From<highwater_client::SendError>);
