//! Offsets of groups in a file: as `--export` writes them here and in Kafka's own tool, as tools print them in a table, and
//! as spreadsheets and people save them.
//!
//! A line with the names of the columns allows any order and further columns. Without one a line is TOPIC,PARTITION,OFFSET,
//! with the group in front if there are several.

use highwater_broker::config::text;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::offsets::PartitionName;
use std::path::Path;

/// A file with offsets is small.
const FILE_BYTES_MAX: usize = 16 << 20;

/// The accepted names of each column, in lowercase without separators, in order of preference.
const TOPICS: &[&str] = &["topic", "topicname"];
const PARTITIONS: &[&str] = &["partition", "partitionid", "partitionindex"];
const GROUPS: &[&str] = &["group", "groupid", "groupname", "consumergroup"];
const OFFSETS: &[&str] = &[
    "offset",
    "newoffset",
    "new",
    "currentoffset",
    "committedoffset",
    "committed",
    "startoffset",
    "donebelow",
];

/// Reads the offsets of a group.
pub(super) fn read(path: &Path, group: &str) -> Result<SortedMap<PartitionName, i64>, CliError> {
    let offsets = text::read_file(path, FILE_BYTES_MAX)
        .map_err(CliError::invalid_input)
        .and_then(|text| parse(&text, group));
    offsets.map_err(|error| error.context(format!("--from-file {}", path.display())))
}

/// The 1-based line number and the fields of a non-empty line.
type Row = (u64, Vec<String>);

fn parse(text: &str, group: &str) -> Result<SortedMap<PartitionName, i64>, CliError> {
    if text.trim_start().starts_with('{') {
        return Err(CliError::usage(
            "this is JSON; `group reset-offsets --export` writes a file that can be read here",
        ));
    }
    let mut offsets = SortedMap::new();
    let mut others = SortedSet::new();
    let mut columns: Option<Columns> = None;
    // Lines above the header, such as a title, are skipped unless they contain offsets.
    let rows = rows(text)?;
    let header = rows.iter().position(|(_, fields)| Columns::is_header(fields));
    for (at, (line, fields)) in rows.iter().enumerate() {
        if Columns::is_header(fields) {
            columns = Some(Columns::named(fields).map_err(|error| at_line(*line, error))?);
            continue;
        }
        if header.is_some_and(|header| at < header) {
            match Columns::by_position(fields).and_then(|columns| columns.entry(fields)) {
                Ok(_) => {
                    return Err(CliError::usage(format!(
                        "line {line} has offsets, and the names of the columns are below it"
                    )));
                }
                Err(_) => continue,
            }
        }
        let entry = match &columns {
            Some(columns) => columns.entry(fields),
            None => Columns::by_position(fields).and_then(|columns| columns.entry(fields)),
        };
        let Entry { of, topic_partition, offset } = entry.map_err(|error| at_line(*line, error))?;
        if let Some(other) = of.filter(|of| *of != group) {
            others.insert(other);
        } else if offsets.insert(topic_partition.clone(), offset).is_some() {
            return Err(CliError::usage(format!("line {line} names {topic_partition} again")));
        }
    }
    match (offsets.is_empty(), others.is_empty()) {
        (false, _) => Ok(offsets),
        (true, true) => Err(CliError::usage(format!("there are no offsets for group {group}"))),
        (true, false) => {
            let others: Vec<&str> = others.iter().take(5).map(String::as_str).collect();
            Err(CliError::usage(format!(
                "there are no offsets for group {group}, only for {}",
                others.join(", ")
            )))
        }
    }
}

/// Prefixes the error of a row, such as "names no topic", with its line number.
fn at_line(line: u64, error: CliError) -> CliError {
    let message = format!("line {line} {error}");
    error.with_message(message)
}

/// The lines with their fields. Lines without any are left out.
fn rows(text: &str) -> Result<Vec<Row>, CliError> {
    // Excel declares the separator in a `sep=` line.
    let first = text.lines().next().unwrap_or_default().trim().trim_matches('"');
    let declared = first.strip_prefix("sep=").or_else(|| first.strip_prefix("SEP="));
    let declared = declared.map(|separator| separator.bytes().next().unwrap_or(b'\t'));
    // If two separators occur in equally many lines, the later candidate wins.
    let separates = |byte: u8, times: usize| {
        text.lines().filter(|line| line.matches(char::from(byte)).count() >= times).count()
    };
    let most = |times| {
        let candidates = b"|\t;,".iter().copied().filter(|byte| separates(*byte, times) > 0);
        candidates.max_by_key(|byte| separates(*byte, times))
    };
    let separator = declared.or_else(|| most(2)).or_else(|| most(1));
    let is_row = |(_, fields): &Row| fields.iter().any(|field| !field.is_empty());
    let Some(separator) = separator else {
        // A table as tools print it, with blanks between its columns
        let words = |line: &str| line.split_whitespace().map(str::to_owned).collect();
        return Ok((1..).zip(text.lines().map(words)).filter(is_row).collect());
    };
    let mut reader = csv::ReaderBuilder::new();
    reader.has_headers(false).flexible(true).delimiter(separator).trim(csv::Trim::All);
    let mut rows = Vec::new();
    for row in reader.from_reader(text.as_bytes()).records() {
        let row = row.map_err(CliError::invalid_input)?;
        let line = row.position().map_or(0, csv::Position::line);
        rows.push((line, row.iter().map(str::to_owned).collect()));
    }
    if declared.is_some() && !rows.is_empty() {
        rows.remove(0);
    }
    rows.retain(is_row);
    Ok(rows)
}

/// The index of each column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

/// A parsed row.
struct Entry {
    of: Option<String>,
    topic_partition: PartitionName,
    offset: i64,
}

fn plain(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The column with the best of these names.
fn column(fields: &[String], names: &[&str]) -> Option<usize> {
    names.iter().find_map(|name| fields.iter().position(|field| plain(field) == *name))
}

impl Columns {
    /// Whether a row is a header. It needs two known column names, because a topic may be named like one.
    fn is_header(fields: &[String]) -> bool {
        let named = [TOPICS, PARTITIONS, OFFSETS].into_iter().filter(|names| column(fields, names).is_some());
        named.count() >= 2
    }

    fn named(fields: &[String]) -> Result<Self, CliError> {
        let find = |names: &[&str]| {
            column(fields, names).ok_or_else(|| {
                let found = fields.iter().filter(|field| !field.is_empty()).map(String::as_str);
                let found = found.collect::<Vec<_>>().join(", ");
                CliError::usage(format!("names no column {}, only {found}", names[0].to_uppercase()))
            })
        };
        Ok(Self {
            group: column(fields, GROUPS),
            topic: find(TOPICS)?,
            partition: find(PARTITIONS)?,
            offset: find(OFFSETS)?,
        })
    }

    /// The default column order for a file without a header.
    fn by_position(fields: &[String]) -> Result<Self, CliError> {
        // Ignore trailing separators.
        let count = fields.iter().rposition(|field| !field.is_empty()).map_or(0, |last| last + 1);
        match count {
            3 => Ok(Self { group: None, topic: 0, partition: 1, offset: 2 }),
            4 => Ok(Self { group: Some(0), topic: 1, partition: 2, offset: 3 }),
            _ => Err(CliError::usage(format!(
                "has {}, not TOPIC,PARTITION,OFFSET; a first line with these names allows more columns, and any order",
                highwater_command_support::output::count(count as u64, "field", "fields")
            ))),
        }
    }

    fn entry(&self, fields: &[String]) -> Result<Entry, CliError> {
        let field = |at: usize| fields.get(at).map_or("", String::as_str);
        let topic = field(self.topic);
        if topic.is_empty() {
            return Err(CliError::usage("names no topic"));
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if !topic.chars().all(is_name) {
            return Err(CliError::usage(format!("has the topic '{topic}', and no topic can be called so")));
        }
        let partition = number("partition", field(self.partition))?;
        let partition = i32::try_from(partition)
            .map_err(|error| CliError::usage(format!("has a partition {partition}")).with_source(error))?;
        let offset = number("offset", field(self.offset))?;
        let of = self.group.map(|at| field(at).to_owned());
        Ok(Entry { of, topic_partition: PartitionName::new(topic, partition), offset })
    }
}

/// Parses a non-negative integer. Rejects numbers that a spreadsheet has rounded or formatted with separators.
fn number(field_name: &str, text: &str) -> Result<i64, CliError> {
    // Some programs have all numbers with a fraction.
    let whole = text.strip_suffix(".0").map(str::to_owned).or_else(|| without_exponent(text));
    let whole = whole.as_deref().unwrap_or(text);
    if let Some(number) = whole.parse::<i64>().ok().filter(|number| *number >= 0) {
        return Ok(number);
    }
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    let has_only = |others: &[char]| text.chars().all(|c| c.is_ascii_digit() || others.contains(&c));
    Err(CliError::usage(match text {
        "" | "-" => format!("has no {field_name}; without the line that partition stays where it is"),
        _ if digits.is_empty() => format!("has the {field_name} '{text}', which is no number"),
        _ if has_only(&['.', ',', ' ', '\'', '\u{a0}', '\u{202f}']) => {
            format!("has the {field_name} '{text}': write it without separators, as {digits}")
        }
        _ if has_only(&['.', ',', 'e', 'E', '+']) => {
            format!(
                "has the {field_name} '{text}', which a spreadsheet has rounded: format the column as a whole number"
            )
        }
        _ => format!("has the {field_name} '{text}', which is no whole number from 0 on"),
    }))
}

/// `1.234E+03` is 1234. In `1.2E+09` the last digits are missing, which may have been others than zeros.
fn without_exponent(text: &str) -> Option<String> {
    let (number, exponent) = text.split_once(['e', 'E'])?;
    let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
    let has_all = exponent.parse::<usize>().ok()? == fraction.len();
    has_all.then(|| format!("{whole}{fraction}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_with_offsets_are_read() {
        let expect = SortedMap::from([(PartitionName::new("t", 0), 5), (PartitionName::new("t", 1), 7)]);
        for text in [
            "t,0,5\nt,1,7\n",
            "\"t\",0,5\r\n\r\nt, 1, 7",
            "topic;partition;offset\nt;0;5\nt;1;7\n",
            "g,t,0,5\nother,t,0,1\ng,t,1,7\n",
            // As spreadsheets save them
            "sep=;\nt;0;5\nt;1;7\n",
            "sep=,\r\n\"Topic\",\"Partition\",\"Offset\"\r\n\"t\",\"0\",\"5\"\r\n\"t\",\"1\",\"7\"\r\n",
            "t,0,5,\nt,1,7,\n",
            "t;0;5;;\n;;;;\nt;1;7;;\n",
            "Offsets of g, from Monday\n\ntopic\tpartition\toffset\nt\t0\t5\nt\t1\t7\n",
            "partition,offset,topic\n0,5,t\n1,7,t\n",
            "topic,partition,offset,note\nt,0,5,\nt,1,7,\"a, b\"\n",
            "topic,partition,offset\nt,0,5.0\nt,1,7.0\n",
            "t,0E+00,5E+00\nt,1,0.007E+03\n",
            // As tools print them
            "\nGROUP  TOPIC  PARTITION  NEW-OFFSET\ng      t      0          5\ng      t      1          7\n",
            "GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG\ng t 0 5 9 4\ng t 1 7 9 2\n\n\
             GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG\nother t 0 1 9 8\n",
            "TOPIC  PARTITION  COMMITTED  NEW  BY\nt  0  1  5  +4\nt  1  -  7  -\n",
        ] {
            assert_eq!(parse(text, "g").expect(text), expect, "{text:?}");
        }
    }

    #[test]
    fn errors_name_the_line_and_field() {
        for (text, reason) in [
            ("", "no offsets for group g"),
            ("a,t,0,5\nb,t,0,5", "no offsets for group g, only for a, b"),
            ("t,0", "line 1 has 2 fields"),
            ("t,0,5\nt,x,7", "line 2 has the partition 'x'"),
            ("t,0,-5", "line 1 has the offset '-5', which is no whole number from 0 on"),
            ("t,0,5\nt,0,7", "line 2 names t-0 again"),
            ("t;0;1.234", "line 1 has the offset '1.234': write it without separators, as 1234"),
            ("t;0;1,2E+09", "which a spreadsheet has rounded"),
            ("topic,partition,lag\nt,0,5", "line 1 names no column OFFSET, only topic, partition, lag"),
            ("topic,offset\nt,5", "line 1 names no column PARTITION"),
            ("topic,partition,offset\nt,0,-", "line 2 has no offset"),
            ("topic,partition,offset\n,0,1", "line 2 names no topic"),
            ("t,0,5\ntopic,partition,offset\nt,1,7", "line 1 has offsets"),
            ("<b>t</b>,0,5", "line 1 has the topic '<b>t</b>'"),
            ("{\"group\":\"g\"}", "--export"),
        ] {
            let error = parse(text, "g").expect_err(text).to_string();
            assert!(error.contains(reason), "{text:?}: {error}");
        }
    }
}
