//! Definitions of the broker settings for TLS, authentication and authorization, based on Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the broker settings for TLS, authentication and authorization.
    SECURITY:

    "allow.everyone.if.no.acl.found", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether everybody may use a resource that no ACL names.";
    "authorizer.class.name", String, Some(""),
        ValidValues::OneOf(&["", "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "StandardAuthorizer"]), Low, ReadOnly, Implemented,
        "StandardAuthorizer, with or without its Java package, turns ACLs on. Set it on every node, \
         controllers included.";
    "connection.failed.authentication.delay.ms", Int, Some("100"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Milliseconds by which the response to a failed authentication is delayed. The delay doubles \
         with repeated failures of the same address and user, up to 16 times this value.";
    "connections.max.reauth.ms", Long, Some("0"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds after which a client must authenticate again; 0 is never. A password change \
         affects open connections only when they reauthenticate.";
    "delegation.token.expiry.check.interval.ms", Long, Some("3600000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds between two checks for expired delegation tokens.";
    "delegation.token.expiry.time.ms", Long, Some("86400000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds after which a delegation token expires if it is not renewed.";
    "delegation.token.max.lifetime.ms", Long, Some("604800000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds after which a delegation token expires even if it is renewed.";
    "delegation.token.secret.key", Password, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Secret that signs delegation tokens; all nodes need the same. Without one there are no tokens.";
    "highwater.admin.tls", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the web UI, metrics and health are served by HTTPS. They use the ssl settings of a \
         listener named admin.";
    "highwater.http.origins", List, Some(""), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Origins whose web pages may use the HTTP port for records, such as https://app.example.com, or * \
         for all. Other pages are refused.";
    "highwater.http.tls", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the HTTP port for records is served by HTTPS. It uses the ssl settings of a listener named \
         http.";
    "highwater.oauth.bound.users", String, Some(""), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Users whose OAuth tokens must have the claim highwater_key, separated by semicolons, or * for all \
         users. Every port of the node refuses their other tokens. Set it on all brokers.";
    "highwater.peer.login", String, None, ValidValues::OneOf(&["none", "accepted", "preferred", "required"]), High, ReadOnly, Implemented,
        "Authentication between nodes, with username and password of sasl.jaas.config. To enable it in \
         a running cluster, step through 'none', 'accepted', 'preferred' and 'required'. If it is not \
         set, it follows the security protocol of Kafka's controller and inter-broker listeners.";
    "highwater.peer.tls", String, None, ValidValues::OneOf(&["none", "accepted", "preferred", "required"]), High, ReadOnly, Implemented,
        "TLS between nodes. To enable it in a running cluster, step through 'none', 'accepted', \
         'preferred' and 'required'. If it is not set, it follows the security protocol of Kafka's \
         controller and inter-broker listeners.";
    "highwater.sasl.first.users", Password, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "SCRAM users that the active controller adds if the cluster has never had one, as \
         SCRAM-SHA-512=[name=NAME,password=PASSWORD], separated by semicolons.";
    "highwater.sasl.jaas.file", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "JAAS file whose section KafkaServer has the users of PLAIN. -Djava.security.auth.login.config in \
         KAFKA_OPTS sets it, too.";
    "highwater.schemas.tls", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the schema registry is served by HTTPS. It uses the ssl settings of a listener named \
         schemas.";
    "principal.builder.class", Class, None, ValidValues::Any, Medium, PerBroker, Refused,
        "Java class that turns SASL credentials or a certificate into the name of a user. This broker runs no \
         Java plug-ins.";
    "sasl.client.callback.handler.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that supplies credentials when a broker authenticates to another by SASL.";
    "sasl.enabled.mechanisms", List, Some("GSSAPI"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Mechanisms by which clients authenticate: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER. A \
         SASL listener needs this setting, because the default, GSSAPI, is not supported.";
    "sasl.jaas.config", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "One JAAS entry. Its options user_NAME=PASSWORD are the users of PLAIN. A node uses the options \
         username and password to authenticate to other nodes.";
    "sasl.kerberos.kinit.cmd", String, Some("/usr/bin/kinit"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Path of the kinit program for Kerberos.";
    "sasl.kerberos.min.time.before.relogin", Long, Some("60000"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Milliseconds that Kafka lets pass between two Kerberos logins.";
    "sasl.kerberos.principal.to.local.rules", List, Some("DEFAULT"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Rules that shorten Kerberos principals to user names; the first matching rule applies.";
    "sasl.kerberos.service.name", String, None, ValidValues::Any, Medium, PerBroker, Accepted,
        "Service name of the brokers in Kerberos.";
    "sasl.kerberos.ticket.renew.jitter", Double, Some("0.05"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Fraction by which the time of a Kerberos renewal varies at random.";
    "sasl.kerberos.ticket.renew.window.factor", Double, Some("0.8"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Fraction of a Kerberos ticket's lifetime after which Kafka renews it.";
    "sasl.login.callback.handler.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that supplies credentials when a broker starts its own SASL login.";
    "sasl.login.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that performs a broker's own SASL login.";
    "sasl.login.connect.timeout.ms", Int, None, ValidValues::Any, Low, ReadOnly, Accepted,
        "Milliseconds for which Kafka waits for a connection to the OAuth provider.";
    "sasl.login.read.timeout.ms", Int, None, ValidValues::Any, Low, ReadOnly, Accepted,
        "Milliseconds for which Kafka waits for a response from the OAuth provider.";
    "sasl.login.refresh.buffer.seconds", Short, Some("300"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Seconds before the end of an OAuth token at which Kafka renews it at the latest.";
    "sasl.login.refresh.min.period.seconds", Short, Some("60"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Seconds that Kafka lets pass between two renewals of an OAuth token.";
    "sasl.login.refresh.window.factor", Double, Some("0.8"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Fraction of an OAuth token's lifetime after which Kafka renews it.";
    "sasl.login.refresh.window.jitter", Double, Some("0.05"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Fraction of an OAuth token's lifetime by which its renewal varies at random.";
    "sasl.login.retry.backoff.max.ms", Long, Some("10000"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Maximum backoff between failed logins at the OAuth provider, in milliseconds.";
    "sasl.login.retry.backoff.ms", Long, Some("100"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Initial backoff in milliseconds after a failed login at the OAuth provider.";
    "sasl.mechanism.controller.protocol", String, Some("GSSAPI"), ValidValues::Any, High, ReadOnly, Implemented,
        "SASL mechanism whose JAAS entry has the nodes' username and password, if the listener of \
         controllers has SASL.";
    "sasl.mechanism.inter.broker.protocol", String, Some("GSSAPI"), ValidValues::Any, Medium, PerBroker, Implemented,
        "SASL mechanism whose JAAS entry has the nodes' username and password, if the inter-broker \
         listener has SASL. Nodes read it when they start.";
    "sasl.oauthbearer.allow.unverified.audience", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether OAuth tokens for any audience are accepted if sasl.oauthbearer.expected.audience is not set.";
    "sasl.oauthbearer.allow.unverified.issuer", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Confirms that OAuth tokens of any issuer may pass if sasl.oauthbearer.expected.issuer is not set. \
         Without this confirmation, the node warns and reports a health finding.";
    "sasl.oauthbearer.assertion.algorithm", String, Some("RS256"),
        ValidValues::OneOfIgnoringCase(&["ES256", "RS256"]), Medium, ReadOnly, Accepted,
        "Algorithm that signs the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.claim.aud", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Audience (aud) in the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.claim.exp.seconds", Int, Some("300"),
        ValidValues::Between(0, 86400), Low, ReadOnly, Accepted,
        "Seconds after which the assertion that Kafka presents to the OAuth provider expires.";
    "sasl.oauthbearer.assertion.claim.iss", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Issuer (iss) in the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.claim.jti.include", Boolean, Some("false"),
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Whether the assertion that Kafka presents to the OAuth provider has an id of its own (jti).";
    "sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Some("60"),
        ValidValues::Between(0, 3600), Low, ReadOnly, Accepted,
        "Seconds by which the assertion that Kafka presents to the OAuth provider is dated back, for \
         clocks that differ.";
    "sasl.oauthbearer.assertion.claim.sub", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Subject (sub) in the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.file", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "File with a finished assertion for the OAuth provider, instead of one that Kafka signs.";
    "sasl.oauthbearer.assertion.private.key.file", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "PEM file with the private key that signs the assertion that Kafka presents to the OAuth \
         provider.";
    "sasl.oauthbearer.assertion.private.key.passphrase", Password, None,
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Password of the file in sasl.oauthbearer.assertion.private.key.file.";
    "sasl.oauthbearer.assertion.template.file", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "JSON file with further headers and claims for the assertion that Kafka presents to the OAuth \
         provider.";
    "sasl.oauthbearer.client.credentials.client.id", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Client id with which a broker asks for an OAuth token.";
    "sasl.oauthbearer.client.credentials.client.secret", Password, None,
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Secret that belongs to sasl.oauthbearer.client.credentials.client.id.";
    "sasl.oauthbearer.clock.skew.seconds", Int, Some("30"), ValidValues::Any, Low, ReadOnly, Implemented,
        "Seconds by which the clocks of the broker and the OAuth provider may differ.";
    "sasl.oauthbearer.expected.audience", List, Some(""), ValidValues::Any, High, ReadOnly, Implemented,
        "Accepted audiences: a client's OAuth token must name one of them. If the list is empty, a \
         token must have no audience.";
    "sasl.oauthbearer.expected.issuer", String, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Issuer that a client's OAuth token must name. If it is not set, any issuer passes.";
    "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Some("3600000"), ValidValues::Any, Low, ReadOnly, Implemented,
        "Milliseconds between two downloads of the keys that check OAuth tokens.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Some("10000"),
        ValidValues::Any, Low, ReadOnly, Accepted,
        "Maximum backoff between failed downloads of the keys that verify OAuth tokens, in \
         milliseconds.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Some("100"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Initial backoff in milliseconds after a failed download of the keys that check OAuth tokens.";
    "sasl.oauthbearer.jwks.endpoint.url", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "URL of the keys that check OAuth tokens: https, http or file.";
    "sasl.oauthbearer.jwt.retriever.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that gets OAuth tokens from the provider.";
    "sasl.oauthbearer.jwt.validator.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that checks OAuth tokens.";
    "sasl.oauthbearer.scope", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Scope that a broker asks for with an OAuth token.";
    "sasl.oauthbearer.scope.claim.name", String, Some("scope"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Claim of an OAuth token that holds its scope.";
    "sasl.oauthbearer.sub.claim.name", String, Some("sub"), ValidValues::Any, Low, ReadOnly, Implemented,
        "Claim of an OAuth token that holds the user's name.";
    "sasl.oauthbearer.token.endpoint.url", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "URL at which a broker gets its OAuth token.";
    "sasl.server.callback.handler.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that checks the credentials of SASL clients.";
    "sasl.server.max.receive.size", Int, Some("524288"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Bytes that a client may send in one message before its SASL authentication is complete.";
    "security.inter.broker.protocol", String, Some("PLAINTEXT"),
        ValidValues::OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), Medium, ReadOnly, Implemented,
        "Whether nodes use TLS and authenticate to each other; see highwater.peer.tls and \
         highwater.peer.login.";
    "security.providers", String, None, ValidValues::Any, Low, ReadOnly, Refused,
        "Java classes that supply cryptography to Kafka. This broker runs no Java plug-ins.";
    "ssl.allow.dn.changes", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether a running Kafka broker accepts a new certificate with another distinguished name.";
    "ssl.allow.san.changes", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether a running Kafka broker accepts a new certificate that lacks some of the old one's \
         host names.";
    "ssl.cipher.suites", List, Some(""), ValidValues::Any, Medium, PerBroker, Implemented,
        "Cipher suites for TLS, the preferred one first. Empty allows all supported suites: AES-GCM and \
         ChaCha20 with ECDHE.";
    "ssl.client.auth", String, Some("none"),
        ValidValues::OneOf(&["required", "requested", "none"]), Medium, PerBroker, Implemented,
        "Whether clients must present a TLS certificate: 'required', 'requested' or 'none'. As in \
         Kafka, a SASL_SSL listener uses this setting only if it has the listener's prefix.";
    "ssl.enabled.protocols", List, Some("TLSv1.2,TLSv1.3"), ValidValues::Any, Medium, PerBroker, Implemented,
        "TLS versions that are accepted. TLSv1.2 and TLSv1.3 are supported.";
    "ssl.endpoint.identification.algorithm", String, Some("https"), ValidValues::Any, Low, PerBroker, Implemented,
        "How a broker checks the host name in another's certificate; empty turns the check off.";
    "ssl.engine.factory.class", Class, None, ValidValues::Any, Low, PerBroker, Refused,
        "Java class that sets up TLS connections in Kafka. This broker runs no Java plug-ins.";
    "ssl.key.password", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Password of the private key for TLS.";
    "ssl.keymanager.algorithm", String, Some("SunX509"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Java's name of the algorithm that picks the key for a TLS connection.";
    "ssl.keystore.certificate.chain", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Certificate chain for TLS, as PEM text instead of a file.";
    "ssl.keystore.key", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Private key for TLS, as PEM text instead of a file.";
    "ssl.keystore.location", String, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "File with the node's private key and certificates for TLS. The node reads it again when it \
         changes.";
    "ssl.keystore.password", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Password of the file in ssl.keystore.location.";
    "ssl.keystore.type", String, Some("JKS"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Format of the file in ssl.keystore.location: JKS, PKCS12 or PEM. The node detects the actual \
         format from the file's content.";
    "ssl.principal.mapping.rules", String, Some("DEFAULT"), ValidValues::Any, Low, ReadOnly, Implemented,
        "Rules that shorten the names in client certificates (mTLS) to user names; the first matching \
         rule applies.";
    "ssl.protocol", String, Some("TLSv1.3"), ValidValues::Any, Medium, PerBroker, Accepted,
        "TLS version with which Kafka sets up its connections.";
    "ssl.provider", String, None, ValidValues::Any, Medium, PerBroker, Accepted,
        "Java security provider for TLS.";
    "ssl.secure.random.implementation", String, None, ValidValues::Any, Low, PerBroker, Accepted,
        "Java's source of random numbers for TLS.";
    "ssl.trustmanager.algorithm", String, Some("PKIX"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Java's name of the algorithm that checks the certificates of others.";
    "ssl.truststore.certificates", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Certificates that the node trusts, as PEM text instead of a file.";
    "ssl.truststore.location", String, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "File with the certificates that the node trusts. The node reads it again when it changes.";
    "ssl.truststore.password", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Password of the file in ssl.truststore.location.";
    "ssl.truststore.type", String, Some("JKS"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Format of the file in ssl.truststore.location: JKS, PKCS12 or PEM. The node detects the actual \
         format from the file's content.";
    "super.users", String, Some(""), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Principals to whom no ACL applies, separated by semicolons: User:admin;User:CN=ops,O=Example.";
}
