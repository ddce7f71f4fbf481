//! Compares every served API with `permissions.txt`, which lists the permissions that it checks and the errors
//! that an unauthorized client receives.

use super::client::Client;
use super::harness::{Serve, TEST_TIMEOUT};
use bytes::{Buf, BufMut};
use highwater_protocol::messages::{MetadataRequest, MirrorRequest, RestoreRequest};
use highwater_protocol::schema::{FieldSchema, Type};
use highwater_protocol::{API_TABLE, Api, ApiKey, ErrorCode, Uuid};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// Writes a request with one element in each array and "t" for each name, so that its handler has something to do.
struct RequestWriter {
    version: i16,
    is_flexible: bool,
    topic_id: Uuid,
    out: Vec<u8>,
}

impl RequestWriter {
    fn request(api: &Api, version: i16, topic_id: Uuid) -> Vec<u8> {
        let mut writer =
            Self { version, is_flexible: api.flexible.contains(version), topic_id, out: Vec::new() };
        writer.out.put_i16(api.key.code());
        writer.out.put_i16(version);
        // The correlation id, and an empty client id.
        writer.out.put_bytes(0, 6 + usize::from(writer.is_flexible));
        writer.value(&api.request);
        [&(writer.out.len() as i32).to_be_bytes()[..], &writer.out].concat()
    }

    fn length(&mut self, length: i64, bytes: usize) {
        match self.is_flexible {
            true => self.out.put_int(length + 1, 1),
            false => self.out.put_int(length, bytes),
        }
    }

    fn field(&mut self, field: &FieldSchema) {
        match field.name {
            "transactional_id" | "cluster_id" if field.nullable.contains(self.version) => self.length(-1, 2),
            "acknowledgement_batches" => self.length(0, 4),
            "cursor" => self.out.put_i8(-1),
            "resource_type" => self.out.put_i8(2),
            "endpoint_type" => self.out.put_i8(1),
            "timeout_ms" => self.out.put_i32(30_000),
            "acks" => self.out.put_i16(1),
            "replica_id" => self.out.put_i32(-1),
            "session_timeout_ms" => self.out.put_i32(45_000),
            _ if matches!(field.ty, Type::Struct(_)) && field.nullable.contains(self.version) => {
                self.out.put_i8(1);
                self.value(&field.ty);
            }
            _ => self.value(&field.ty),
        }
    }

    fn value(&mut self, ty: &Type) {
        match ty {
            Type::Bool | Type::Int8 => self.out.put_u8(0),
            Type::Int16 | Type::Uint16 | Type::ErrorCode => self.out.put_u16(0),
            Type::Int32 | Type::Uint32 => self.out.put_u32(0),
            Type::Int64 | Type::Float64 => self.out.put_u64(0),
            Type::Uuid => self.out.put_slice(&self.topic_id.0),
            Type::Bytes => self.length(0, 4),
            Type::String => {
                self.length(1, 2);
                self.out.put_u8(b't');
            }
            Type::Array(element) => {
                self.length(1, 4);
                self.value(element);
            }
            Type::Struct(schema) => {
                for field in schema.fields {
                    if field.versions.contains(self.version) && field.tag.is_none() {
                        self.field(field);
                    }
                }
                self.out.put_bytes(0, usize::from(self.is_flexible));
            }
        }
    }
}

/// Collects the error codes in a response.
struct ErrorCollector<'a> {
    version: i16,
    is_flexible: bool,
    rest: &'a [u8],
    found: BTreeSet<&'static str>,
}

impl ErrorCollector<'_> {
    fn varint(&mut self) -> usize {
        match usize::from(self.rest.get_u8()) {
            last @ ..0x80 => last,
            low => low - 0x80 + (self.varint() << 7),
        }
    }

    fn length(&mut self, bytes: usize) -> usize {
        if self.is_flexible {
            self.varint().saturating_sub(1)
        } else {
            self.rest.get_int(bytes).max(0) as usize
        }
    }

    fn value(&mut self, ty: &Type) {
        let bytes = match ty {
            Type::Bool | Type::Int8 => 1,
            Type::Int16 | Type::Uint16 => 2,
            Type::Int32 | Type::Uint32 => 4,
            Type::Int64 | Type::Float64 => 8,
            Type::Uuid => 16,
            Type::Bytes => self.length(4),
            Type::String => self.length(2),
            Type::ErrorCode => {
                return self.found.extend(
                    ErrorCode::from_code(self.rest.get_i16())
                        .filter(|code| code.is_error())
                        .map(ErrorCode::name),
                );
            }
            Type::Array(element) => return (0..self.length(4)).for_each(|_| self.value(element)),
            Type::Struct(schema) => return self.fields(schema.fields),
        };
        self.rest.advance(bytes);
    }

    fn fields(&mut self, fields: &[FieldSchema]) {
        let version = self.version;
        for field in fields.iter().filter(|field| field.versions.contains(version) && field.tag.is_none()) {
            let is_null = matches!(field.ty, Type::Struct(_))
                && field.nullable.contains(version)
                && self.rest.get_i8() < 0;
            if !is_null {
                self.value(&field.ty);
            }
        }
        for _ in 0..if self.is_flexible { self.varint() } else { 0 } {
            let (_tag, bytes) = (self.varint(), self.varint());
            self.rest.advance(bytes);
        }
    }
}

/// Sends a minimal request, and returns the error codes in the response.
fn request_errors(
    address: SocketAddr,
    api: &Api,
    version: i16,
    topic_id: Uuid,
) -> std::io::Result<BTreeSet<&'static str>> {
    let (mut stream, mut length) = (TcpStream::connect(address)?, [0; 4]);
    stream.set_read_timeout(Some(TEST_TIMEOUT))?;
    stream.write_all(&RequestWriter::request(api, version, topic_id))?;
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut response)?;
    let is_flexible = api.flexible.contains(version);
    let rest = &response[4 + usize::from(is_flexible && api.key != ApiKey::ApiVersions)..];
    let mut errors = ErrorCollector { version, is_flexible, rest, found: BTreeSet::new() };
    errors.value(&api.response);
    Ok(errors.found)
}

async fn create_topic(client: &Client) -> Uuid {
    client.create_topic("t", 1, &[]).await;
    let all = client.connection.send(&MetadataRequest { topics: None, ..Default::default() }).await.unwrap();
    all.topics.iter().find(|topic| topic.name.as_deref() == Some("t")).unwrap().topic_id
}

#[tokio::test]
async fn every_api_checks_its_listed_permissions() {
    let traced = ["env", "HIGHWATER_LOG=info,highwater_broker::api::authorization=trace"];
    let dir = tempfile::tempdir().unwrap();
    let serve = Serve::at(dir.path()).set("authorizer.class.name=StandardAuthorizer");
    let broker = serve
        .clone()
        .set("allow.everyone.if.no.acl.found=true")
        .wrapped_in(&traced)
        .set("group.initial.rebalance.delay.ms=0")
        .set("offsets.topic.num.partitions=1")
        .start();
    let client = Client::connect(broker.address()).await;
    let topic_id = create_topic(&client).await;
    // This loads the coordinator, so that every run takes the same code paths.
    client.join("another").await;
    let mut served: Vec<&Api> = API_TABLE.iter().filter(|api| api.advertised.is_some()).collect();
    // AlterShareGroupOffsets comes first, to make "t" a share group. The group and the topic are deleted last.
    served.sort_by_key(|api| {
        (
            matches!(api.key, ApiKey::DeleteTopics),
            api.key != ApiKey::AlterShareGroupOffsets,
            api.key == ApiKey::DeleteGroups,
            api.key == ApiKey::ShareGroupHeartbeat,
        )
    });
    for api in &served {
        request_errors(broker.address(), api, api.versions.min, topic_id)
            .unwrap_or_else(|error| panic!("{}: {error}", api.key.name()));
    }
    client.connection.mirror(&MirrorRequest::default()).await.unwrap();
    client.connection.restore(&RestoreRequest::default()).await.unwrap();
    let topic_id = create_topic(&client).await;
    let log = broker.stop_cleanly();
    let denying_broker = serve.start();

    served.sort_by_key(|api| api.key.code());
    let line = |request: &str, errors: BTreeSet<&str>| {
        let marker = format!(" {request} needs ");
        let permissions: BTreeSet<&str> =
            log.lines().filter_map(|line| Some(line.split_once(&marker)?.1)).collect();
        let join_names = |names: BTreeSet<&str>| {
            if names.is_empty() { "-".to_owned() } else { Vec::from_iter(names).join(" ") }
        };
        format!("{request:<30}{:<50} {}\n", join_names(permissions), join_names(errors))
    };
    let mut found = String::new();
    for api in &served {
        let errors = (api.versions.min..=api.versions.max).flat_map(|version| {
            request_errors(denying_broker.address(), api, version, topic_id)
                .unwrap_or_else(|error| panic!("{}: {error}", api.key.name()))
        });
        found += &line(api.key.name(), errors.collect());
    }
    // Our own requests are not in Kafka's table.
    let unauthorized = Client::connect(denying_broker.address()).await;
    let refusal = unauthorized.connection.mirror(&MirrorRequest::default()).await.unwrap();
    found += &line("Mirror", BTreeSet::from([refusal.error_code.name()]));
    let refusal = unauthorized.connection.restore(&RestoreRequest::default()).await.unwrap();
    found += &line("Restore", BTreeSet::from([refusal.error_code.name()]));
    assert!(
        found == include_str!("permissions.txt"),
        "permissions.txt differs from the observed checks:\n{found}"
    );
    assert_changes_are_audited(&found, &denying_broker.stop_cleanly());
}

/// Asserts that each API that needs a create, alter or delete permission has logged a denial in the audit log for
/// each version.
fn assert_changes_are_audited(permissions: &str, log: &str) {
    for line in permissions.lines() {
        let request = line.split(' ').next().unwrap();
        let is_change = match request {
            // DescribeTopicPartitions only lists permissions, and an empty Restore request is a query.
            "DescribeTopicPartitions" | "Restore" => false,
            "AlterShareGroupOffsets"
            | "CreateDelegationToken"
            | "RenewDelegationToken"
            | "ExpireDelegationToken" => true,
            _ => [":create", ":alter", ":delete"].iter().any(|permission| line.contains(permission)),
        };
        let api = API_TABLE.iter().find(|api| api.key.name() == request);
        let versions = api.map_or(1, |api| api.versions.iter().count());
        let audited =
            Vec::from_iter(log.lines().filter(|line| line.contains(&format!("audit: action={request} "))));
        assert_eq!(audited.len(), if is_change { versions } else { 0 }, "{request}: {audited:#?}");
        for line in audited {
            let is_refused = line.contains("outcome=denied") || line.contains("errors=INVALID_REQUEST");
            assert!(is_refused && line.contains("request={"), "{line}");
        }
    }
}
