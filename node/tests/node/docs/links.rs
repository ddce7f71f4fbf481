//! Checks the links between the pages of the manual, which break silently when a section moves.

use super::{manual, root};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The manual's index, which describes each page.
const INDEX: &str = "docs/README.md";
/// The site's navigation. mdBook builds only the pages that this file lists.
const SUMMARY: &str = "docs/SUMMARY.md";
const TOP_LEVEL_PAGES: [&str; 5] =
    ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let top_level_pages = TOP_LEVEL_PAGES.into_iter().map(|name| root().join(name));
    let mut broken = Vec::new();
    for page in top_level_pages.chain(manual()) {
        for link in links(&page) {
            if !is_valid_link(&page, &link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links are broken: {broken:#?}");
}

#[test]
fn a_link_is_broken_if_it_lacks_its_file_its_heading_or_its_bracket() {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("page.md");
    let text = "# A heading\n[a](page.md#a-heading) [b](other.md) [c](#another) [d](https://example.org) [e](page.md\n";
    fs::write(&page, text).unwrap();
    let broken = Vec::from_iter(links(&page).into_iter().filter(|link| !is_valid_link(&page, link)));
    assert_eq!(broken, ["other.md", "#another", "(page.md"]);
}

#[test]
fn every_page_is_in_the_index_and_in_the_summary() {
    for name in [INDEX, SUMMARY] {
        let list = root().join(name);
        let mut listed: BTreeSet<PathBuf> =
            links(&list).iter().map(|link| list.with_file_name(link)).collect();
        // A list need not contain itself, and the summary is not a page of the site.
        listed.extend([list, root().join(SUMMARY)]);
        let unlisted: Vec<_> = manual().into_iter().filter(|page| !listed.contains(page)).collect();
        assert!(unlisted.is_empty(), "add these pages to {name}: {unlisted:#?}");
    }
}

fn is_valid_link(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    target.exists() && (anchor.is_empty() || anchors(&target).contains(anchor))
}

/// Returns the targets of a page's links into this repository.
fn links(page: &Path) -> Vec<String> {
    let mut links = Vec::new();
    for line in prose(page) {
        for rest in line.split("](").skip(1) {
            match rest.split_once(')') {
                Some((target, _)) if target.contains("://") => {}
                Some((target, _)) => links.push(target.to_owned()),
                // An unclosed link keeps its parenthesis, so it matches no file and counts as broken.
                None => links.push(format!("({rest}")),
            }
        }
    }
    links
}

/// The anchors that GitHub gives to a page's headings.
pub(super) fn anchors(page: &Path) -> BTreeSet<String> {
    let is_anchor_char = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
    let anchor = |heading: &String| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        title.replace(' ', "-").chars().filter(is_anchor_char).collect()
    };
    prose(page).iter().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// Returns the lines of a page that are outside code blocks.
fn prose(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).expect("the page can be read");
    text.split("```").step_by(2).flat_map(str::lines).map(str::to_owned).collect()
}
