//! Typed requests to a coordinator, each paired with the type of its reply.
//!
//! A coordinator handles one enum of requests and one enum of replies. [`CoordinatorRequest`] links each
//! request variant to its reply variant, so that requesters do not have to match on the reply enum.

use highwater_protocol::ErrorCode;

use super::Coordinator;

/// A specific request to a coordinator, with the type of its reply.
pub trait CoordinatorRequest: Sized + 'static {
    /// The coordinator type that handles this request.
    type Coordinator: Coordinator;
    /// The type of the reply to this request.
    type Reply;

    /// Converts this request into the coordinator's request enum.
    fn into_request(self) -> <Self::Coordinator as Coordinator>::Request;

    /// Extracts this request's reply from the coordinator's reply enum. Returns `None` if the reply belongs to
    /// a different request type, which is possible if it came from another broker.
    fn try_from_reply(reply: <Self::Coordinator as Coordinator>::Reply) -> Option<Self::Reply>;

    /// Extracts this request's reply from the reply enum of a coordinator in this process.
    ///
    /// # Panics
    /// Panics if the reply belongs to a different request type.
    fn from_reply(reply: <Self::Coordinator as Coordinator>::Reply) -> Self::Reply {
        Self::try_from_reply(reply).expect("a coordinator's reply matches the type of its request")
    }

    /// Builds the reply that rejects this request with `error`, without involving a running coordinator.
    fn into_error_reply(self, error: ErrorCode) -> Self::Reply {
        Self::from_reply(Self::Coordinator::reject(self.into_request(), error))
    }
}

/// Declares a coordinator's requests. Each line generates a struct that implements [`CoordinatorRequest`], and
/// a variant of the same name in both the request enum and the reply enum.
macro_rules! coordinator_requests {
    (
        $coordinator:ident: $request:ident -> $reply:ident;
        $($(#[$doc:meta])* $name:ident($($field:ident: $type:ty),+) -> $reply_type:ty;)+
    ) => {
        #[doc = concat!("Any request to the [`", stringify!($coordinator), "`].")]
        #[derive(Debug)]
        pub enum $request {
            $($(#[$doc])* $name($($type),+),)+
        }

        #[doc = concat!("Any reply from the [`", stringify!($coordinator), "`].")]
        #[derive(Clone, Debug, PartialEq)]
        pub enum $reply {
            $(#[doc = concat!("The reply to [`", stringify!($name), "`].")] $name($reply_type),)+
        }

        $(
            $(#[$doc])*
            #[derive(Debug)]
            pub struct $name($(pub $type),+);

            impl $crate::coordinator::CoordinatorRequest for $name {
                type Coordinator = $coordinator;
                type Reply = $reply_type;

                fn into_request(self) -> $request {
                    let Self($($field),+) = self;
                    $request::$name($($field),+)
                }

                fn try_from_reply(reply: $reply) -> Option<$reply_type> {
                    if let $reply::$name(response) = reply { Some(response) } else { None }
                }
            }
        )+
    };
}

pub(super) use coordinator_requests;
