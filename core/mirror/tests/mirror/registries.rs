//! Which schema registry a running mirror may copy.

use crate::fixture::{MirrorFixture, mirror};
use crate::source::ModelSource;
use highwater_mirror::plan::{confirm_registry, forget_registry};

#[test]
fn a_running_mirror_copies_no_replaced_registry_until_the_first_is_forgotten() {
    let mut fixture = MirrorFixture::new(ModelSource::new(1));
    let confirm = |fixture: &MirrorFixture, id| confirm_registry(&fixture.image, &mirror(), Some(id));
    let first = confirm(&fixture, "first").unwrap();
    fixture.commit(Ok((first, Vec::new())));
    assert!(confirm(&fixture, "first").unwrap().is_empty());
    assert!(confirm(&fixture, "second").unwrap_err().message.contains("second instead of first"));

    fixture.commit(forget_registry(&fixture.image, &mirror().cluster_id));
    assert_eq!(confirm(&fixture, "second").unwrap().len(), 1);
}
