//! Definitions of the broker settings for TLS, authentication and authorization, based on Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the broker settings for TLS, authentication and authorization.
    SECURITY:

    "allow.everyone.if.no.acl.found", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether everybody may use a resource that has no matching ACL.";
    "authorizer.class.name", String, Some(""),
        ValidValues::OneOf(&["", "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "StandardAuthorizer"]), Low, ReadOnly, Implemented,
        "Turns ACLs on when set to StandardAuthorizer, with or without the Java package name. Set it on \
         every node, controllers included.";
    "connection.failed.authentication.delay.ms", Int, Some("100"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Milliseconds by which the response to a failed authentication is delayed. The delay doubles with \
         repeated failures for the same client address and user, up to 16 times this value.";
    "connections.max.reauth.ms", Long, Some("0"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds after which a client must authenticate again. A value of 0 sets no limit. A client \
         that logs in with a token must always authenticate again before the token expires. A password \
         change affects open Kafka connections only when they reauthenticate.";
    "delegation.token.expiry.check.interval.ms", Long, Some("3600000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds between checks for expired delegation tokens.";
    "delegation.token.expiry.time.ms", Long, Some("86400000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds after which a delegation token expires if it is not renewed.";
    "delegation.token.max.lifetime.ms", Long, Some("604800000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds after which a delegation token expires even if it is renewed.";
    "delegation.token.secret.key", Password, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Secret that signs delegation tokens. All nodes must have the same secret. If it is not set, \
         delegation tokens are disabled.";
    "highwater.admin.tls", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the web UI, metrics and health checks are served over HTTPS. To configure TLS for their \
         port, use the listener name 'admin', as in `listener.name.admin.ssl.keystore.location`.";
    "highwater.http.origins", List, Some(""), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Origins whose web pages may produce and consume records over HTTP. List origins such as \
         https://app.example.com, or use * to allow all. Requests from other origins are refused.";
    "highwater.http.tls", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the HTTP port for producing and consuming records uses HTTPS. To configure TLS for this \
         port, use the listener name 'http', as in `listener.name.http.ssl.keystore.location`.";
    "highwater.oauth.bound.users", String, Some(""), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Users whose OAuth tokens must contain the claim `highwater_key`, which restricts a token to one \
         record key. Separate the users with semicolons, or use * for all users. If one of these users \
         presents a token without the claim, the node refuses the token on every port. Set this value on \
         all brokers.";
    "highwater.peer.login", String, None, ValidValues::OneOf(&["none", "accepted", "preferred", "required"]), High, ReadOnly, Implemented,
        "Authentication between nodes, using the username and password from sasl.jaas.config. To enable \
         it in a running cluster, go from 'none' to 'accepted', then 'preferred', then 'required', with a \
         rolling restart for each step. The default depends on the security protocol of the controller \
         listener and the inter-broker listener. If clients must authenticate, a node leaves its peer port \
         open only if you set this setting or highwater.peer.tls.";
    "highwater.peer.tls", String, None, ValidValues::OneOf(&["none", "accepted", "preferred", "required"]), High, ReadOnly, Implemented,
        "TLS between nodes. To enable it in a running cluster, go from 'none' to 'accepted', then \
         'preferred', then 'required', with a rolling restart for each step. The default depends on the \
         security protocol of the controller listener and the inter-broker listener.";
    "highwater.sasl.first.users", Password, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Initial SCRAM users, as SCRAM-SHA-512=[name=NAME,password=PASSWORD], separated by semicolons. \
         The active controller creates them only if the cluster has never had a SCRAM user.";
    "highwater.sasl.jaas.file", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "JAAS file whose KafkaServer section defines the users for SASL/PLAIN. You can also specify the \
         file with -Djava.security.auth.login.config in KAFKA_OPTS.";
    "highwater.schemas.tls", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the schema registry is served over HTTPS. To configure TLS for the registry's port, use \
         the listener name 'schemas', as in `listener.name.schemas.ssl.keystore.location`.";
    "principal.builder.class", Class, None, ValidValues::Any, Medium, PerBroker, Refused,
        "Java class that turns SASL credentials or a certificate into the name of a user. Highwater runs \
         no Java plug-ins.";
    "sasl.client.callback.handler.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that supplies credentials when a broker authenticates to another broker with SASL.";
    "sasl.enabled.mechanisms", List, Some("GSSAPI"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Mechanisms by which clients authenticate: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER. You \
         must set this value if any listener uses SASL, because the default, GSSAPI, is not supported.";
    "sasl.jaas.config", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "SASL credentials, written as one JAAS entry. Each option of the form user_NAME=PASSWORD defines \
         a user for SASL/PLAIN. A node uses the options 'username' and 'password' to authenticate to \
         other nodes.";
    "sasl.kerberos.kinit.cmd", String, Some("/usr/bin/kinit"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Path of the kinit program for Kerberos.";
    "sasl.kerberos.min.time.before.relogin", Long, Some("60000"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Milliseconds that Kafka waits between Kerberos logins.";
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
        "Safety margin for renewing an OAuth token. Kafka renews the token at least this many seconds \
         before it expires.";
    "sasl.login.refresh.min.period.seconds", Short, Some("60"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Seconds that Kafka waits between renewals of an OAuth token.";
    "sasl.login.refresh.window.factor", Double, Some("0.8"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Fraction of an OAuth token's lifetime after which Kafka renews it.";
    "sasl.login.refresh.window.jitter", Double, Some("0.05"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Fraction of an OAuth token's lifetime by which its renewal varies at random.";
    "sasl.login.retry.backoff.max.ms", Long, Some("10000"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Maximum backoff between failed logins at the OAuth provider, in milliseconds.";
    "sasl.login.retry.backoff.ms", Long, Some("100"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Initial backoff in milliseconds after a failed login at the OAuth provider.";
    "sasl.mechanism.controller.protocol", String, Some("GSSAPI"), ValidValues::Any, High, ReadOnly, Implemented,
        "SASL mechanism whose JAAS entry holds the username and password that nodes use to authenticate to \
         each other. The setting applies if the controller listener uses SASL.";
    "sasl.mechanism.inter.broker.protocol", String, Some("GSSAPI"), ValidValues::Any, Medium, PerBroker, Implemented,
        "SASL mechanism whose JAAS entry holds the username and password that nodes use to authenticate to \
         each other. The setting applies if the inter-broker listener uses SASL and the controller \
         listener is plaintext. Nodes read the setting when they start.";
    "sasl.oauthbearer.allow.unverified.audience", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the node accepts OAuth tokens regardless of their audience. This setting applies only if \
         sasl.oauthbearer.expected.audience is not set.";
    "sasl.oauthbearer.allow.unverified.issuer", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether a node may start with OAuth but without sasl.oauthbearer.expected.issuer. It then accepts \
         tokens from any issuer, which may include other tenants of your provider.";
    "sasl.oauthbearer.assertion.algorithm", String, Some("RS256"),
        ValidValues::OneOfIgnoringCase(&["ES256", "RS256"]), Medium, ReadOnly, Accepted,
        "Algorithm used to sign the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.claim.aud", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Audience (aud) in the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.claim.exp.seconds", Int, Some("300"),
        ValidValues::Between(0, 86400), Low, ReadOnly, Accepted,
        "Lifetime, in seconds, of the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.claim.iss", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Issuer (iss) in the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.claim.jti.include", Boolean, Some("false"),
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Whether the assertion that Kafka presents to the OAuth provider has a unique id (jti).";
    "sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Some("60"),
        ValidValues::Between(0, 3600), Low, ReadOnly, Accepted,
        "Seconds by which Kafka backdates its assertion for the OAuth provider, to allow for clock \
         differences.";
    "sasl.oauthbearer.assertion.claim.sub", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Subject (sub) in the assertion that Kafka presents to the OAuth provider.";
    "sasl.oauthbearer.assertion.file", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "File with an already signed assertion. Kafka presents it to the OAuth provider instead of \
         signing its own.";
    "sasl.oauthbearer.assertion.private.key.file", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "PEM file with the private key used to sign the assertion that Kafka presents to the OAuth \
         provider.";
    "sasl.oauthbearer.assertion.private.key.passphrase", Password, None,
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Password of the file specified by sasl.oauthbearer.assertion.private.key.file.";
    "sasl.oauthbearer.assertion.template.file", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "JSON file with further headers and claims for the assertion that Kafka presents to the OAuth \
         provider.";
    "sasl.oauthbearer.client.credentials.client.id", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Client id with which a broker asks for an OAuth token.";
    "sasl.oauthbearer.client.credentials.client.secret", Password, None,
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "OAuth client secret for the client id in sasl.oauthbearer.client.credentials.client.id.";
    "sasl.oauthbearer.clock.skew.seconds", Int, Some("30"), ValidValues::Any, Low, ReadOnly, Implemented,
        "Seconds by which the clocks of the broker and the OAuth provider may differ.";
    "sasl.oauthbearer.expected.audience", List, Some(""), ValidValues::Any, High, ReadOnly, Implemented,
        "Accepted audiences: a client's OAuth token must specify one of them. If the list is empty, the \
         node accepts only tokens without an audience, unless sasl.oauthbearer.allow.unverified.audience \
         is true.";
    "sasl.oauthbearer.expected.issuer", String, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Issuer that a client's OAuth token must specify. OAuth requires this setting, unless \
         sasl.oauthbearer.allow.unverified.issuer is true.";
    "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Some("3600000"), ValidValues::Any, Low, ReadOnly, Implemented,
        "Milliseconds between downloads of the keys used to verify OAuth tokens.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Some("10000"),
        ValidValues::Any, Low, ReadOnly, Accepted,
        "Maximum backoff between failed downloads of the keys that verify OAuth tokens, in \
         milliseconds.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Some("100"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Initial backoff in milliseconds after a failed download of the keys used to verify OAuth tokens.";
    "sasl.oauthbearer.jwks.endpoint.url", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "URL of the keys used to verify OAuth tokens. The scheme can be https, http or file.";
    "sasl.oauthbearer.jwt.retriever.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that gets OAuth tokens from the provider.";
    "sasl.oauthbearer.jwt.validator.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that checks OAuth tokens.";
    "sasl.oauthbearer.scope", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Scope that a broker specifies when it requests an OAuth token.";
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
        "Java classes that supply cryptography to Kafka. Highwater runs no Java plug-ins.";
    "ssl.allow.dn.changes", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether a running Kafka broker accepts a new certificate with a different distinguished name.";
    "ssl.allow.san.changes", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether a running Kafka broker accepts a new certificate that omits some of the old \
         certificate's host names.";
    "ssl.cipher.suites", List, Some(""), ValidValues::Any, Medium, PerBroker, Implemented,
        "Cipher suites for TLS, in order of preference. An empty value allows all supported suites: \
         AES-GCM and ChaCha20 with ECDHE.";
    "ssl.client.auth", String, Some("none"),
        ValidValues::OneOf(&["required", "requested", "none"]), Medium, PerBroker, Implemented,
        "Whether clients must present a TLS certificate: 'required', 'requested' or 'none'. As in Kafka, \
         a SASL_SSL listener ignores the broker-wide value. To configure a SASL_SSL listener, set \
         listener.name.NAME.ssl.client.auth.";
    "ssl.enabled.protocols", List, Some("TLSv1.2,TLSv1.3"), ValidValues::Any, Medium, PerBroker, Implemented,
        "TLS versions that are accepted. TLSv1.2 and TLSv1.3 are supported.";
    "ssl.endpoint.identification.algorithm", String, Some("https"), ValidValues::Any, Low, PerBroker, Implemented,
        "How a broker checks the host name in another broker's certificate. An empty value turns the \
         check off.";
    "ssl.engine.factory.class", Class, None, ValidValues::Any, Low, PerBroker, Refused,
        "Java class that sets up TLS connections in Kafka. Highwater runs no Java plug-ins.";
    "ssl.key.password", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Password of the private key for TLS.";
    "ssl.keymanager.algorithm", String, Some("SunX509"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Java's name of the algorithm that picks the key for a TLS connection.";
    "ssl.keystore.certificate.chain", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Certificate chain for TLS, as PEM text instead of a file.";
    "ssl.keystore.key", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Private key for TLS, as PEM text instead of a file.";
    "ssl.keystore.location", String, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "File with the node's private key and certificates for TLS. The node reloads the file whenever \
         the file changes.";
    "ssl.keystore.password", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Password of the file specified by ssl.keystore.location.";
    "ssl.keystore.type", String, Some("JKS"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Format of the file specified by ssl.keystore.location: JKS, PKCS12 or PEM. The node detects the \
         format from the file's content, whichever of these values you set.";
    "ssl.principal.mapping.rules", String, Some("DEFAULT"), ValidValues::Any, Low, ReadOnly, Implemented,
        "Rules that shorten the names in client certificates (mTLS) to user names; the first matching \
         rule applies.";
    "ssl.protocol", String, Some("TLSv1.3"), ValidValues::Any, Medium, PerBroker, Accepted,
        "TLS version with which Kafka sets up its connections.";
    "ssl.provider", String, None, ValidValues::Any, Medium, PerBroker, Refused,
        "Java security provider for TLS, such as one that is certified for FIPS. Highwater runs no Java \
         plug-ins.";
    "ssl.secure.random.implementation", String, None, ValidValues::Any, Low, PerBroker, Accepted,
        "Java's source of random numbers for TLS.";
    "ssl.trustmanager.algorithm", String, Some("PKIX"), ValidValues::Any, Medium, PerBroker, Accepted,
        "Java's name of the algorithm that checks the certificates of TLS peers.";
    "ssl.truststore.certificates", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Certificates that the node trusts, as PEM text instead of a file.";
    "ssl.truststore.location", String, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "File with the certificates that the node trusts. The node reloads the file whenever the file \
         changes.";
    "ssl.truststore.password", Password, None, ValidValues::Any, Medium, PerBroker, Implemented,
        "Password of the file specified by ssl.truststore.location.";
    "ssl.truststore.type", String, Some("JKS"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Format of the file specified by ssl.truststore.location: JKS, PKCS12 or PEM. The node detects the \
         format from the file's content, whichever of these values you set.";
    "super.users", String, Some(""), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Principals that may do everything regardless of ACLs, separated by semicolons. For example: \
         User:admin;User:CN=ops,O=Example.";
}
