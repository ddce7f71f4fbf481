//! Who gets in at an HTTP port: whoever shows there all that one of the client listeners requires.

use super::{ADMIN_LISTENER, HTTP_LISTENER};
use highwater_core::config::ConfigMap;
use highwater_core::security::{ClientAuth, ListenerSettings};

const TRUST_STORE: [&str; 2] = ["ssl.truststore.location", "ssl.truststore.certificates"];
const MAPPING_RULES: [&str; 1] = ["ssl.principal.mapping.rules"];

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub struct HttpAccess {
    /// The listener name under which the port can have `ssl` settings of its own.
    pub port: &'static str,
    /// Whether a client without a password, a token or a certificate is refused. If not, it is `User:ANONYMOUS`.
    pub needs_login: bool,
    /// The listeners whose users may authenticate.
    pub listeners: Vec<String>,
    /// The listener with whose trust store the port requests certificates, unless it has its own `ssl.client.auth`.
    pub trusts_as: Option<String>,
}

/// What a port accepts at one moment. `ssl` settings can change while a node runs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Proofs<'a> {
    /// The listeners whose passwords and tokens are enough.
    pub(crate) credentials: Vec<&'a str>,
    /// Those whose passwords and tokens count only together with a certificate.
    pub(crate) certified_credentials: Vec<&'a str>,
    /// Whether a certificate alone names a user.
    pub(crate) certificate: bool,
}

impl HttpAccess {
    pub(super) fn of(
        fixed: &ConfigMap,
        port: &'static str,
        listeners: Vec<String>,
        needs_login: bool,
    ) -> Self {
        let own = ListenerSettings::fixed(fixed, port);
        // A port has one trust store, and that of applications matters more than that of brokers.
        let is_for_brokers = |name: &str| {
            own.text("inter.broker.listener.name").is_some_and(|inner| inner.eq_ignore_ascii_case(name))
        };
        let asking = listeners.iter().filter(|name| client_auth(own.of(name)) != ClientAuth::None);
        let trusts_as = match asking.min_by_key(|name| is_for_brokers(name)) {
            _ if own.has_own("ssl.client.auth") => None,
            Some(_) if TRUST_STORE.iter().any(|name| own.has_own(name)) => Some(port.to_owned()),
            first => first.cloned(),
        };
        Self { port, needs_login, listeners, trusts_as }
    }

    /// What messages call the port.
    pub(crate) fn title(&self) -> &'static str {
        match self.port {
            ADMIN_LISTENER => "the web UI",
            HTTP_LISTENER => "the HTTP port",
            _ => "the schema registry",
        }
    }

    /// Who gets in while the port accepts no proof at all.
    pub(crate) fn nobody(&self) -> String {
        format!(
            "nobody, until it requests the certificates that the listeners require: remove its own listener.name.{}.ssl.client.auth \
             and trust store",
            self.port.to_ascii_lowercase()
        )
    }

    /// `own` are the settings of [`Self::port`].
    pub(crate) fn proofs(&self, own: ListenerSettings<'_>) -> Proofs<'_> {
        let trusting = own.of(self.trusts_as.as_deref().unwrap_or(self.port));
        // The admin port's own authorities are for those who read metrics, and their certificates name no user.
        let names_own_users = self.port != ADMIN_LISTENER;
        let requests_certificates = self.trusts_as.is_some() || own.client_auth() != ClientAuth::None;
        // A certificate says nothing about a listener with other authorities, unless the operator has chosen those of the port.
        let agrees = |listener: ListenerSettings<'_>, names: &[&str]| {
            let is_chosen = names.iter().any(|name| own.has_own(name));
            let in_force = if is_chosen { own } else { trusting };
            let is_same = names.iter().all(|name| listener.text(name) == in_force.text(name));
            requests_certificates && (is_same || (is_chosen && names_own_users))
        };
        let mut proofs = Proofs::default();
        let mut one_requires_both = false;
        for name in &self.listeners {
            let listener = own.of(name);
            match (listener.protocol().has_sasl, client_auth(listener)) {
                (true, ClientAuth::Required) => {
                    one_requires_both = true;
                    if agrees(listener, &TRUST_STORE) {
                        proofs.certified_credentials.push(name);
                    }
                }
                (true, _) => proofs.credentials.push(name),
                (false, ClientAuth::None) => {}
                (false, _) => {
                    proofs.certificate |= agrees(listener, &TRUST_STORE) && agrees(listener, &MAPPING_RULES);
                }
            }
        }
        proofs.certificate |= names_own_users && own.client_auth() != ClientAuth::None && !one_requires_both;
        proofs
    }
}

impl Proofs<'_> {
    /// Whether no client can get in.
    pub(crate) fn are_none(&self) -> bool {
        self.credentials.is_empty() && !self.include_certificates()
    }

    /// Whether any client has use for a certificate.
    pub(crate) fn include_certificates(&self) -> bool {
        self.certificate || !self.certified_credentials.is_empty()
    }

    /// What a client must show.
    pub(crate) fn in_words(&self) -> &'static str {
        match (self.credentials.is_empty(), self.certificate) {
            (false, false) => "a password or a token",
            (false, true) => "a password, a token or a trusted certificate",
            (true, true) => "a trusted certificate",
            (true, false) => "a trusted certificate and also a password or a token",
        }
    }
}

fn client_auth(listener: ListenerSettings<'_>) -> ClientAuth {
    if listener.protocol().has_tls { listener.client_auth() } else { ClientAuth::None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The listeners whose passwords count without a certificate and with one, and whether a certificate is enough.
    fn accepted(protocols: &str, settings: &str) -> (String, String, bool) {
        let mut fixed = ConfigMap::new();
        fixed.insert("listener.security.protocol.map".to_owned(), protocols.to_owned());
        for (name, value) in settings.split(' ').filter_map(|setting| setting.split_once('=')) {
            fixed.insert(name.replace('@', "listener.name."), value.to_owned());
        }
        let listeners = protocols.split(',').map(|pair| pair[..1].to_owned()).collect();
        let access = HttpAccess::of(&fixed, "SCHEMAS", listeners, true);
        let proofs = access.proofs(ListenerSettings::fixed(&fixed, "SCHEMAS"));
        (proofs.credentials.concat(), proofs.certified_credentials.concat(), proofs.certificate)
    }

    #[test]
    fn a_port_accepts_only_what_one_listener_would() {
        let both = "@a.ssl.client.auth=required";
        let two_authorities = format!("{both} ssl.client.auth=required @b.ssl.truststore.location=other");
        for (protocols, settings, (alone, certified, certificate)) in [
            ("A:SASL_SSL", "ssl.client.auth=required", ("A", "", false)),
            ("A:SASL_SSL", "@a.ssl.client.auth=requested", ("A", "", false)),
            ("A:SASL_SSL", "@schemas.ssl.client.auth=requested", ("A", "", true)),
            ("A:SASL_SSL", both, ("", "A", false)),
            ("A:SASL_SSL", &format!("{both} @schemas.ssl.client.auth=required"), ("", "A", false)),
            ("A:SASL_SSL", &format!("{both} @schemas.ssl.client.auth=none"), ("", "", false)),
            ("A:SSL", "ssl.client.auth=required @schemas.ssl.client.auth=none", ("", "", false)),
            ("A:SASL_SSL,B:SASL_PLAINTEXT", both, ("B", "A", false)),
            ("A:SSL", "ssl.client.auth=required @a.ssl.truststore.location=own", ("", "", true)),
            ("A:SASL_SSL,B:SSL", &two_authorities, ("", "A", false)),
            ("A:SASL_SSL,B:SSL", &format!("{two_authorities} inter.broker.listener.name=A"), ("", "", true)),
        ] {
            let expected = (alone.to_owned(), certified.to_owned(), certificate);
            assert_eq!(accepted(protocols, settings), expected, "{protocols} {settings}");
        }
    }
}
