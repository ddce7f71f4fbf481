//! Timelines as one page.

use super::ways::VISITS_MAX;
use super::{Lane, Step, Timeline, Visit};
use highwater_core::sorted::SortedSet;
use std::fmt::{self, Display, Formatter, Write};

/// With more lanes than fit a screen, those of a kind share a column.
const COLUMNS_MAX: usize = 9;

pub(super) struct Page<'a> {
    pub(super) title: &'a str,
    pub(super) timelines: &'a [Timeline],
}

/// Stays text between tags.
struct Text<T>(T);

impl<T: Display> Display for Text<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.to_string().chars().try_for_each(|char| match char {
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '&' => f.write_str("&amp;"),
            _ => f.write_char(char),
        })
    }
}

impl Display for Page<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (title, style) = (Text(self.title), include_str!("page.css"));
        writeln!(
            f,
            "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>"
        )?;
        writeln!(
            f,
            "<meta http-equiv=Content-Security-Policy content=\"default-src 'none'; style-src 'unsafe-inline'\">"
        )?;
        writeln!(f, "<title>{title}</title><style>{style}</style><h1>{title}</h1>")?;
        for (id, timeline) in (1..).zip(self.timelines) {
            match &timeline.failed_test {
                Some(test) => writeln!(f, "<h2>{} fails</h2>", Text(test))?,
                None if self.timelines.len() > 1 => writeln!(f, "<h2>Cluster {id}</h2>")?,
                None => {}
            }
            let section = Section { id, timeline };
            section.summary(f)?;
            section.steps(f)?;
            section.records(f)?;
        }
        Ok(())
    }
}

struct Section<'a> {
    id: usize,
    timeline: &'a Timeline,
}

impl Section<'_> {
    fn link(&self, step: usize) -> String {
        format!("<a href=#c{}-{step}>step {step}</a>", self.id)
    }

    fn summary(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Timeline { troubles, findings, steps_left_out, .. } = self.timeline;
        writeln!(f, "<h3>What the log shows</h3>")?;
        if findings.is_empty() {
            writeln!(
                f,
                "<p>No record is seen to be lost, stored twice or handled twice. The broker cannot see work outside of Kafka."
            )?;
        }
        for finding in findings {
            let links = finding.steps.iter().map(|step| self.link(*step)).collect::<Vec<_>>().join(" · ");
            writeln!(
                f,
                "<div class=finding><p>{}<p><b>{}</b><p>{links}</div>",
                Text(&finding.text),
                Text(&finding.hint)
            )?;
        }
        if *steps_left_out > 0 {
            writeln!(f, "<p><b>The timeline is full: the last {steps_left_out} steps are missing.</b>")?;
        }
        if !troubles.is_empty() {
            writeln!(f, "<h3>Troubles</h3>")?;
        }
        troubles.iter().try_for_each(|trouble| writeln!(f, "<p>{}", Text(trouble)))
    }

    fn steps(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Timeline { steps, findings, .. } = self.timeline;
        let lanes: SortedSet<_> = steps.iter().map(|step| &step.lane).collect();
        let is_crowded = lanes.len() > COLUMNS_MAX;
        let column = |lane: &Lane| match (lane, is_crowded) {
            (Lane::Client(_), true) => "clients".to_owned(),
            (Lane::Group(_), true) => "groups".to_owned(),
            (Lane::Node(_), true) => "nodes".to_owned(),
            (Lane::Client(id), false) => format!("client {id}"),
            _ => lane.to_string(),
        };
        let mut columns: Vec<_> = lanes.into_iter().map(column).collect();
        columns.dedup();
        write!(f, "<h3>Steps</h3><table class=lanes><thead><tr><th>step<th>seconds")?;
        columns.iter().try_for_each(|name| write!(f, "<th>{}", Text(name)))?;
        writeln!(f, "<tbody>")?;
        for step @ Step { number, ms, lane, .. } in steps {
            let class = if findings.iter().any(|it| it.steps.contains(number)) { " class=cited" } else { "" };
            write!(f, "<tr id=c{}-{number}{class}><td>{number}<td>{:.3}", self.id, *ms as f64 / 1000.0)?;
            for name in &columns {
                f.write_str("<td>")?;
                if *name == column(lane) {
                    cell(f, step, is_crowded)?;
                }
            }
            writeln!(f)?;
        }
        writeln!(f, "</table>")
    }

    fn records(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "<h3>Records</h3><p>Clients fetch ahead, so a service may not have seen each record that was delivered."
        )?;
        writeln!(
            f,
            "<table><thead><tr><th>record<th>key<th>value<th>written by<th>delivered to<th>committed by<tbody>"
        )?;
        for way in &self.timeline.records {
            let [key, value] = [&way.key, &way.value].map(|text| Text(text.as_deref().unwrap_or("null")));
            let state =
                if way.is_uncommitted { "<small>its transaction is not committed</small>" } else { "" };
            write!(f, "<tr><td>{}{state}<td>{key}<td>{value}", Text(&way.name))?;
            for visits in [std::slice::from_ref(&way.written), &way.delivered, &way.committed] {
                self.visits(f, visits)?;
            }
            writeln!(f)?;
        }
        writeln!(f, "</table>")
    }

    fn visits(&self, f: &mut Formatter<'_>, visits: &[Visit]) -> fmt::Result {
        f.write_str("<td>")?;
        for Visit { step, client, group } in visits {
            let group = group.as_ref().map(|group| format!(" of group {group}")).unwrap_or_default();
            write!(f, "{}{}, {}<br>", Text(client), Text(group), self.link(*step))?;
        }
        match visits.len() {
            0 => f.write_str("<small>nobody</small>"),
            VISITS_MAX.. => f.write_str("<small>later ones are not listed</small>"),
            _ => Ok(()),
        }
    }
}

fn cell(f: &mut Formatter<'_>, step: &Step, names_lane: bool) -> fmt::Result {
    if names_lane {
        write!(f, "<b>{}</b> ", Text(&step.lane))?;
    }
    Text(&step.text).fmt(f)?;
    if let Some(node) = step.node {
        write!(f, " <small>node {node}</small>")?;
    }
    if let Some(mishap) = &step.mishap {
        let times = if step.times > 1 { format!(" ({} requests)", step.times) } else { String::new() };
        write!(f, "<em>This {}{times}.</em>", Text(mishap))?;
    }
    Ok(())
}
