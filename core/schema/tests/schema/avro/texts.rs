//! Tests the parsing of Avro schemas, the text that the registry stores, and the normal form.

use highwater_schema::{ResolvedReference, Schema, SchemaType};

use super::{parse, quoted, record, record_with_field};

#[track_caller]
fn assert_stored(sent: &str, stored: &str) {
    assert_eq!(parse(sent).text(), quoted(stored));
}

#[test]
fn keys_are_ordered_as_in_java() {
    assert_stored("{'type': 'string', 'doc': 'dropped'} // a comment", "'string'");
    assert_stored(
        "{'aliases':['n.Old','m.Old'],'x':1,'fields':[{'y':2,'aliases':['b'],'order':'IGNORE','default':1,'doc':'f','type':'int',
          'name':'a'}],'doc':'d','name':'n.E','type':'error'}",
        "{'type':'error','name':'E','namespace':'n','doc':'d','fields':[{'name':'a','type':'int','doc':'f','default':1,\
          'order':'ignore','aliases':['b'],'y':2}],'x':1,'aliases':['Old','m.Old']}",
    );
}

#[test]
fn numbers_are_printed_as_java_reads_them() {
    assert_stored(
        "{'type':'int','x':[1.50,1e3,-0,1e-7,1e999]}",
        "{'type':'int','x':[1.5,1000.0,0,1.0E-7,'Infinity']}",
    );
    assert_stored(&record_with_field("'float','default':'1'"), &record_with_field("'float','default':1.0"));
    assert_stored(
        &record_with_field("'double','default':'NaN'"),
        &record_with_field("'double','default':'NaN'"),
    );
}

#[test]
fn a_type_is_defined_at_its_first_use() {
    let fixed = "{'type':'fixed','name':'F','size':1}";
    let stored = record(&format!("{{'name':'a','type':{fixed}}},{{'name':'b','type':'F'}}"));
    assert_stored(&record(&format!("{{'name':'a','type':'F'}},{{'name':'b','type':{fixed}}}")), &stored);
    assert_stored(&record(&format!("{{'name':'a','type':{fixed}}},{{'name':'b','type':{fixed}}}")), &stored);
}

#[test]
fn a_referenced_type_is_named_but_one_inside_of_it_is_defined_again() {
    let kind = "{'type':'enum','name':'Kind','namespace':'lib','symbols':['A']}";
    let library =
        quoted(&format!("{{'type':'record','name':'lib.Address','fields':[{{'name':'k','type':{kind}}}]}}"));
    let references = [ResolvedReference { name: "lib.Address", text: &library }];
    let schema =
        Schema::parse(SchemaType::Avro, &quoted("[ 'lib.Address', 'lib.Kind' ]"), &references).unwrap();
    assert_eq!(schema.text(), quoted(&format!("['lib.Address',{kind}]")));
    assert_eq!(schema.decode(&[0, 0]).unwrap(), quoted("{'k':'A'}"));

    let broken = Schema::parse(SchemaType::Avro, "\"int\"", &[ResolvedReference { name: "lib", text: "[" }])
        .unwrap_err();
    assert_eq!(
        broken.to_string(),
        "in the reference `lib`: line 1, column 2: expected a JSON value, but the text ends"
    );
}

#[test]
fn an_invalid_schema_is_rejected_with_position_and_cause() {
    for (text, error) in [
        ("['null',\n 'Missing']".to_owned(), "line 2, column 2: the type `Missing` is not defined"),
        ("['int','int']".to_owned(), "the union has `int` twice"),
        ("[['int']]".to_owned(), "a union cannot hold another union"),
        ("[null]".to_owned(), "null is not a type: write \"null\" in quotes"),
        ("{'type':'object'}".to_owned(), "if this is a JSON Schema"),
        (record_with_field("'array','items':'int'"), "`array` is not a type by itself"),
        (record_with_field("'double','default':'inf'"), "the default \"inf\" is not a number"),
        (record_with_field("{'type':'fixed','name':'R','size':1}"), "`R` is already defined in another way"),
        (record_with_field("{'type':'fixed','name':'F','size':-1}"), "`size` must be a number of bytes"),
        (
            record_with_field("{'type':'enum','name':'E','symbols':['A'],'default':'B'}"),
            "`B` is not one of its symbols",
        ),
        (record("{'name':'','type':'int'}"), "a name must not be empty"),
        (record("{'name':'a','type':'int'},{'name':'a','type':'int'}"), "two fields named `a`"),
    ] {
        let parse_error = Schema::parse(SchemaType::Avro, &quoted(&text), &[]).unwrap_err();
        assert!(parse_error.position.is_some() && parse_error.to_string().contains(error), "{parse_error}");
    }
}

#[test]
fn a_schema_whose_stored_text_would_not_parse_is_rejected() {
    // Printing moves the definition of `n.B` into `A`, and there the name `A` would resolve to `n.A`.
    let text = "[{'type':'record','name':'A','fields':[{'name':'b','type':'n.B'}]},
                 {'type':'record','name':'n.B','fields':[{'name':'a','type':['null','A']}]}]";
    assert!(
        Schema::parse(SchemaType::Avro, &quoted(text), &[])
            .unwrap_err()
            .message
            .contains("defined at its first use")
    );
}

#[test]
fn the_normal_form_sorts_attributes_and_aliases() {
    let decimal = "{'z':{'b':1,'a':2},'type':'bytes','scale':2,'a':0,'precision':4,'logicalType':'decimal'},'aliases':['y','x']";
    let normal = "{'type':'bytes','logicalType':'decimal','precision':4,'scale':2,'a':0,'z':{'a':2,'b':1}},'aliases':['x','y']";
    assert_eq!(
        parse(&record_with_field(decimal)).normalized().unwrap().text(),
        quoted(&record_with_field(normal))
    );
    let float = parse(&record_with_field("['float','null'],'default':1")).normalized().unwrap();
    assert_eq!(float.text(), quoted(&record_with_field("['float','null'],'default':1.0")));
}

#[test]
fn only_validation_rejects_invalid_defaults_and_names() {
    let validation_error = |text: &str| parse(text).normalized().unwrap().validate().unwrap_err().message;
    assert_eq!(
        validation_error(&record_with_field("'string','default':null")),
        "the default of `a` is null, which is not of type string"
    );
    assert!(validation_error("{'type':'fixed','name':'my-db.F','size':1}").contains("`my-db`"));
    assert!(validation_error(&record("{'name':'a-b','type':'int'}")).contains("`a-b`"));
    assert!(parse(&record_with_field("['string','null'],'default':null")).validate().is_ok());
}
