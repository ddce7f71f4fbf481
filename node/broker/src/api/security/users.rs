//! Handles DescribeUserScramCredentials (50) and AlterUserScramCredentials (51).

use crate::api::RequestCall;
use crate::api::authorization::Operation::{Alter, Describe};
use highwater_client::random_text;
use highwater_core::security::scram::Hash;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterUserScramCredentialsRequest, CredentialInfo, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};

/// Serves DescribeUserScramCredentials: responds with each user's SCRAM mechanisms and iteration counts. Lists
/// all users if the request names none.
pub(in crate::api) fn describe(call: RequestCall<'_>, request: DescribeUserScramCredentialsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Describe) else { return };
    let image = cluster.metadata().image();
    let credentials = &image.security().credentials;
    let mut mentions: SortedMap<String, usize> = SortedMap::new();
    for user in request.users.into_iter().flatten() {
        *mentions.entry(user.name).or_default() += 1;
    }
    if mentions.is_empty() {
        mentions.extend(credentials.iter().map(|((_, user), _)| (user.clone(), 1)));
    }
    let results = mentions.into_iter().map(|(user, mentions)| {
        let info = |hash| {
            Some(CredentialInfo {
                mechanism: hash as i8,
                iterations: credentials.get(&(hash, user.clone()))?.iterations.cast_signed(),
            })
        };
        let credential_infos = Vec::from_iter(Hash::ALL.into_iter().filter_map(info));
        let (error_code, message) = match (mentions, credential_infos.len()) {
            (2.., _) => (ErrorCode::DuplicateResource, "The request names this user more than once."),
            (_, 0) => (ErrorCode::ResourceNotFound, "This user has no SCRAM credentials."),
            _ => return DescribeUserScramCredentialsResult { user, credential_infos, ..Default::default() },
        };
        DescribeUserScramCredentialsResult {
            user,
            error_code,
            error_message: Some(message.to_owned()),
            ..Default::default()
        }
    });
    call.responder
        .send(&DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() });
}

/// Serves AlterUserScramCredentials: has the controller store or delete users' SCRAM credentials in the
/// metadata.
pub(in crate::api) fn alter(call: RequestCall<'_>, request: &AlterUserScramCredentialsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    let random = random_text().as_str().into();
    cluster
        .metadata()
        .plan(call.responder, |controller, _| controller.plan_alter_scram_credentials(request, random));
}
