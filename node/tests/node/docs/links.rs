//! The links between the pages of the manual, which break without a sound when somebody moves a section.

use super::{manual, root};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The pages from which a reader starts. Their tables list all others.
const ENTRANCES: [&str; 2] = ["README.md", "CONTRIBUTING.md"];

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let entrances = ENTRANCES.into_iter().chain(["ARCHITECTURE.md"]).map(|name| root().join(name));
    let mut broken = Vec::new();
    for page in entrances.chain(manual()) {
        for link in links(&page) {
            if !leads_somewhere(&page, &link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links lead nowhere: {broken:#?}");
}

#[test]
fn a_link_is_broken_if_it_lacks_its_file_its_heading_or_its_bracket() {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("page.md");
    let text = "# A heading\n[a](page.md#a-heading) [b](other.md) [c](#another) [d](https://example.org) [e](page.md\n";
    fs::write(&page, text).unwrap();
    let broken = Vec::from_iter(links(&page).into_iter().filter(|link| !leads_somewhere(&page, link)));
    assert_eq!(broken, ["other.md", "#another", "(page.md"]);
}

#[test]
fn every_page_is_listed_for_users_or_for_contributors() {
    let listed: BTreeSet<PathBuf> =
        ENTRANCES.iter().flat_map(|name| links(&root().join(name))).map(|link| root().join(link)).collect();
    let unlisted: Vec<_> = manual().into_iter().filter(|page| !listed.contains(page)).collect();
    assert!(unlisted.is_empty(), "none of {ENTRANCES:?} lists these pages: {unlisted:#?}");
}

fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    target.exists() && (anchor.is_empty() || anchors(&target).contains(anchor))
}

/// The targets of a page's links into this repository.
fn links(page: &Path) -> Vec<String> {
    let mut links = Vec::new();
    for line in prose(page) {
        for rest in line.split("](").skip(1) {
            match rest.split_once(')') {
                Some((target, _)) if target.contains("://") => {}
                Some((target, _)) => links.push(target.to_owned()),
                // With its lone bracket it names no file, so it counts as broken.
                None => links.push(format!("({rest}")),
            }
        }
    }
    links
}

/// The anchors that GitHub gives to a page's headings.
pub(super) fn anchors(page: &Path) -> BTreeSet<String> {
    let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
    let anchor = |heading: &String| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        words.replace(' ', "-").chars().filter(is_kept).collect()
    };
    prose(page).iter().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The lines of a page outside of its blocks of code.
fn prose(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).expect("the page can be read");
    text.split("```").step_by(2).flat_map(str::lines).map(str::to_owned).collect()
}
