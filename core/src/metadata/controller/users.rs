//! Plans AlterUserScramCredentials requests (KIP-554) and the creation of a cluster's initial SCRAM users
//! (KIP-900).

use super::{ApiError, Controller, Plan};
use crate::metadata::records::Record;
use crate::security::first_users::FirstUser;
use crate::security::sasl::Mechanism;
use crate::security::scram::{Hash, ITERATIONS, ScramCredential, check_user_name};
use crate::security::{Secret, SecurityRecord};
use crate::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    ScramCredentialUpsertion,
};

const SALT_BYTES_MAX: usize = 512;

/// One requested change to a user's credentials: the SCRAM mechanism code, and the new credential or `None` for
/// a deletion.
type CredentialChange<'a> = (i8, Option<&'a ScramCredentialUpsertion>);

impl Controller {
    /// Plans an AlterUserScramCredentials request. The changes to each user are atomic: either all apply or
    /// none does.
    ///
    /// If the plan changes a credential and the cluster has no decoy key yet, `random` becomes that key. The
    /// broker derives fake SCRAM credentials for unknown users from the decoy key.
    pub fn plan_alter_scram_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest,
        random: Secret,
    ) -> Plan<AlterUserScramCredentialsResponse> {
        let mut users: SortedMap<&str, Vec<CredentialChange<'_>>> = SortedMap::new();
        for deletion in &request.deletions {
            users.entry(&deletion.name).or_default().push((deletion.mechanism, None));
        }
        for upsertion in &request.upsertions {
            users.entry(&upsertion.name).or_default().push((upsertion.mechanism, Some(upsertion)));
        }
        let (mut records, mut results) = (Vec::new(), Vec::new());
        for (user, changes) in users {
            let mut result = AlterUserScramCredentialsResult { user: user.to_owned(), ..Default::default() };
            match self.plan_user_changes(user, changes) {
                Ok(planned) => records.extend(planned),
                Err(rejection) => {
                    (result.error_code, result.error_message) = (rejection.code, Some(rejection.message));
                }
            }
            results.push(result);
        }
        if !records.is_empty() && self.latest.security().decoy_key.is_none() {
            records.push(Record::Security(SecurityRecord::DecoyKey(random)));
        }
        Plan { records, response: AlterUserScramCredentialsResponse { results, ..Default::default() } }
    }

    /// Plans the creation of the cluster's initial SCRAM users (KIP-900). `random` becomes the key from which
    /// fake credentials for unknown users are derived. Plans nothing if the metadata level does not support
    /// users, or if the cluster has ever had a user, so that a deleted user does not reappear.
    pub fn plan_first_users(&self, users: impl FnOnce() -> Vec<FirstUser>, random: Secret) -> Plan<()> {
        // The decoy key is written together with the first user and is never removed.
        let has_had_users = self.latest.security().decoy_key.is_some();
        let mut records = Vec::new();
        if !has_had_users && self.check_security_supported().is_ok() {
            for FirstUser { name, hash, credential } in users() {
                records.push(Record::Security(SecurityRecord::Credential(name, hash, Some(credential))));
            }
        }
        if !records.is_empty() {
            records.push(Record::Security(SecurityRecord::DecoyKey(random)));
        }
        Plan { records, response: () }
    }

    /// Validates all changes to one user and returns their records. The first invalid change rejects them all.
    ///
    /// Whoever knew a replaced or removed password may have created delegation tokens with it, so the records also
    /// remove the tokens that the user owns or has requested.
    fn plan_user_changes(
        &self,
        user: &str,
        changes: Vec<CredentialChange<'_>>,
    ) -> Result<Vec<Record>, ApiError> {
        self.check_security_supported()?;
        check_user_name(user)
            .map_err(|error| ApiError::new(ErrorCode::UnacceptableCredential, error.to_string()))?;
        let security = self.latest.security();
        let mut seen = SortedSet::new();
        let mut revokes_password = false;
        let plan = |(code, upsertion): CredentialChange<'_>| {
            let hash = Hash::of_code(code).ok_or_else(|| {
                ApiError::new(
                    ErrorCode::UnsupportedSaslMechanism,
                    format!("There is no SCRAM mechanism {code}."),
                )
            })?;
            let mechanism = Mechanism::Scram(hash).name();
            if !seen.insert(hash) {
                return Err(ApiError::new(
                    ErrorCode::DuplicateResource,
                    format!("The request changes the user's {mechanism} password twice."),
                ));
            }
            let previous = security.credentials.get(&(hash, user.to_owned()));
            if upsertion.is_none() && previous.is_none() {
                return Err(ApiError::new(
                    ErrorCode::ResourceNotFound,
                    format!("The user has no password for {mechanism}."),
                ));
            }
            let credential = upsertion.map(|upsertion| validate_credential(hash, upsertion)).transpose()?;
            revokes_password |= previous.is_some() && previous != credential.as_ref();
            Ok(Record::Security(SecurityRecord::Credential(user.to_owned(), hash, credential)))
        };
        let mut records = changes.into_iter().map(plan).collect::<Result<Vec<_>, _>>()?;
        if revokes_password {
            let principal = format!("User:{user}");
            let tokens = security
                .tokens
                .iter()
                .filter(|(_, token)| token.owner == principal || token.requester == principal);
            records.extend(tokens.map(|(id, _)| Record::Security(SecurityRecord::Token(id.clone(), None))));
        }
        Ok(records)
    }
}

/// Checks the iteration count, the salt length and the salted password length of `upsertion`, and builds the
/// credential to store.
fn validate_credential(
    hash: Hash,
    upsertion: &ScramCredentialUpsertion,
) -> Result<ScramCredential, ApiError> {
    let ScramCredentialUpsertion { iterations, salt, salted_password, .. } = upsertion;
    let reason = if !ITERATIONS.contains(&iterations.cast_unsigned()) {
        format!(
            "A password needs {} to {} iterations, not {iterations}.",
            ITERATIONS.start(),
            ITERATIONS.end()
        )
    } else if !(1..=SALT_BYTES_MAX).contains(&salt.len()) {
        format!("A salt has 1 to {SALT_BYTES_MAX} bytes.")
    } else if salted_password.len() != hash.bytes() {
        format!("A salted password of this mechanism has {} bytes.", hash.bytes())
    } else {
        return Ok(ScramCredential::new(hash, salt.to_vec(), iterations.cast_unsigned(), salted_password));
    };
    Err(ApiError::new(ErrorCode::UnacceptableCredential, reason))
}
