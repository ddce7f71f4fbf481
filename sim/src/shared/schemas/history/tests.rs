//! Tests of how long O68 allows a change with an unknown outcome to take effect.

use super::*;
use crate::shared::schemas::call::SubjectPurpose;
use crate::shared::schemas::model::ModelCompatibilityLevel;
use serde_json::json;

const SUBJECT: WorkloadSubject = WorkloadSubject { generation: 0, purpose: SubjectPurpose::Passing };
const NONE: ModelCompatibilityLevel = ModelCompatibilityLevel::ALL[0];
const FULL: ModelCompatibilityLevel = ModelCompatibilityLevel::ALL[5];
const DELETE_SUBJECT: RegistryOperation =
    RegistryOperation::Delete { subject: SUBJECT, version: None, is_permanent: false };

fn ok(body: &Value) -> Option<RegistryResponse> {
    Some(RegistryResponse { status: 200, body: body.to_string().into() })
}

fn error(code: i64) -> Option<RegistryResponse> {
    Some(RegistryResponse {
        status: (code / 100) as u16,
        body: json!({ "error_code": code }).to_string().into(),
    })
}

impl SchemaHistory {
    /// Records a request and its response, and returns the code of the violated oracle, if any.
    fn exchange(
        &mut self,
        operation: RegistryOperation,
        response: Option<RegistryResponse>,
    ) -> Option<&'static str> {
        let call = self.record_request(operation);
        self.record_response(&call, response.as_ref()).err().map(|(oracle, _)| oracle)
    }

    fn set_level(&mut self, level: ModelCompatibilityLevel, response: Option<RegistryResponse>) {
        assert_eq!(self.exchange(RegistryOperation::SetCompatibilityLevel(SUBJECT, level), response), None);
    }

    fn read_level(&mut self, level: ModelCompatibilityLevel) -> Option<&'static str> {
        let response = ok(&json!({ "compatibilityLevel": level.name }));
        self.exchange(RegistryOperation::ReadCompatibilityLevel(SUBJECT), response)
    }

    fn register(&mut self, version: i32) {
        let schema = ModelSchema::Part(version as u64);
        let mut body = schema.to_json();
        body["id"] = json!(version);
        body["version"] = json!(version);
        body["guid"] = json!(version.to_string());
        assert_eq!(self.exchange(RegistryOperation::Register(SUBJECT, schema), ok(&body)), None);
    }

    fn find_no_versions(&mut self) -> Option<&'static str> {
        self.exchange(RegistryOperation::ListVersions(SUBJECT), error(40401))
    }
}

#[test]
fn unanswered_level_change_takes_effect_at_most_once() {
    let mut history = SchemaHistory::default();
    history.set_level(NONE, None);
    history.set_level(FULL, ok(&json!({})));
    assert_eq!(history.read_level(NONE), None, "the change may arrive late");
    assert_eq!(history.read_level(FULL), Some("O68"));
    history.set_level(FULL, ok(&json!({})));
    assert_eq!(history.read_level(NONE), Some("O68"));
}

#[test]
fn unconfirmed_level_change_cannot_follow_a_later_one() {
    let mut history = SchemaHistory::default();
    history.set_level(NONE, error(50002));
    history.set_level(FULL, ok(&json!({})));
    assert_eq!(history.read_level(NONE), Some("O68"));
}

#[test]
fn unanswered_deletion_takes_effect_at_most_once() {
    let mut history = SchemaHistory::default();
    assert_eq!(history.exchange(DELETE_SUBJECT, None), None);
    history.register(1);
    assert_eq!(history.find_no_versions(), None, "the deletion may arrive late");
    history.register(2);
    assert_eq!(history.find_no_versions(), Some("O68"));
}

#[test]
fn unconfirmed_deletion_cannot_follow_a_later_write() {
    let mut history = SchemaHistory::default();
    assert_eq!(history.exchange(DELETE_SUBJECT, error(50002)), None);
    history.set_level(FULL, ok(&json!({})));
    history.register(1);
    assert_eq!(history.find_no_versions(), Some("O68"));
}

#[test]
fn change_whose_effect_was_read_cannot_report_that_nothing_changed() {
    let mut history = SchemaHistory::default();
    let call = history.record_request(RegistryOperation::SetCompatibilityLevel(SUBJECT, FULL));
    assert_eq!(history.read_level(FULL), None);
    assert!(history.record_response(&call, error(50004).as_ref()).is_err());
}
