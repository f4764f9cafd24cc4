use super::*;

async fn encoded_as(
    format: &str,
    schema: &str,
    message: Option<&str>,
    json: &str,
) -> Result<Vec<u8>, String> {
    let registry = MockRegistry::start().await;
    registry.add("/subjects/t-value/versions/latest", format, schema, &[]);
    let encoder = registry.decoder().encoder("t-value", message).await.map_err(|error| error.reason)?;
    let bytes = encoder.unwrap().encode(json.into()).await?;
    Ok(bytes.strip_prefix(&[0, 0, 0, 0, 1]).unwrap().to_vec())
}

pub async fn encoded(format: &str, schema: impl ToString, json: &str) -> Result<Vec<u8>, String> {
    encoded_as(format, &schema.to_string(), None, json).await
}

/// Encodes JSON, and decodes the result.
pub async fn read_back(format: &str, schema: impl ToString, json: &str) -> Result<String, String> {
    let payload = encoded(format, schema.to_string(), json).await?;
    shown_with(format, schema, &payload).await
}

#[tokio::test]
async fn missing_subject_is_told_from_a_registry_that_does_not_work() {
    let registry = MockRegistry::start().await;
    assert!(registry.decoder().encoder("s", None).await.unwrap().is_none());
    for (status, cause) in
        [("503 Down", Cause::Outage), ("401 Who", Cause::Refused), ("200 OK", Cause::Refused)]
    {
        registry.set("/subjects/s/versions/latest", status, "<html>");
        assert_eq!(registry.decoder().encoder("s", None).await.err().unwrap().cause, cause);
    }
}

#[tokio::test]
async fn avro_field_that_is_left_out_gets_its_default() {
    let schema = r#"{"type": "record", "name": "R", "fields": [{"name": "id", "type": "int"},
        {"name": "note", "type": ["null", "string"], "default": null},
        {"name": "raw", "type": "bytes", "default": "\u00ff"}]}"#;
    assert_eq!(encoded("AVRO", schema, r#"{"id": 1}"#).await.unwrap(), [2, 0, 2, 255]);
    assert_refused(read_back("AVRO", schema, "{}").await, "id: the field is missing");
    assert_refused(read_back("AVRO", schema, r#"{"id": 1, "not": "a"}"#).await, "R has no field \"not\"");
    assert_refused(
        read_back("AVRO", schema, r#"{"id": 1, "note": 5}"#).await,
        "note: expected a string, found 5",
    );
}

#[tokio::test]
async fn avro_value_is_never_rounded_or_cut() {
    let decimal =
        r#"{"type": "fixed", "name": "F", "size": 4, "logicalType": "decimal", "precision": 4, "scale": 2}"#;
    let time = r#"{"type": "long", "logicalType": "timestamp-millis"}"#;
    assert_eq!(encoded("AVRO", decimal, "-0.1").await.unwrap(), [255, 255, 255, 246]);
    assert_eq!(encoded("AVRO", time, r#""1970-01-01T01:00:00.001+01:00""#).await.unwrap(), [2]);
    for (schema, json, why) in [
        (r#""int""#, "2147483648", "an int"),
        (r#""long""#, "1.5", "a long"),
        (r#""float""#, "1e60", "smaller"),
        (r#""int""#, "one", "not JSON"),
        (decimal, "1.234", "after the point"),
        (decimal, "100", "at most 4 digits"),
        (decimal, "1e999999999", "too many digits"),
        (time, r#""2026-01-01T00:00:00.0001Z""#, "fewer decimal places"),
        (time, r#""2026-01-01T00:00:00""#, "a time like"),
        (r#"{"type": "string", "logicalType": "uuid"}"#, r#""no""#, "a UUID"),
    ] {
        assert_refused(read_back("AVRO", schema, json).await, why);
    }
}

#[tokio::test]
async fn bytes_that_are_shown_are_encoded_as_the_same_bytes() {
    for bytes in [&b"0xdead"[..], b"0x", b"0xyz", b"text", b"\xde\xad", b""] {
        let shown = shown_with("AVRO", r#""bytes""#, bytes).await.unwrap();
        assert_eq!(encoded("AVRO", r#""bytes""#, &shown).await.unwrap(), bytes, "{shown}");
    }
}

#[tokio::test]
async fn avro_union_takes_the_type_that_fits_best_or_is_named() {
    let scalars = json!(["double", "bytes", "long", "string"]);
    for (json, index) in [("1.5", 0), (r#"{"bytes": "a"}"#, 1), ("1", 2), (r#""a""#, 3)] {
        assert_eq!(encoded("AVRO", &scalars, json).await.unwrap()[0], 2 * index, "{json}");
    }

    let events =
        json!(["a.Created", "a.Deleted"].map(|name| json!({ "type": "record", "name": name, "fields": [] })));
    assert_refused(read_back("AVRO", &events, "{}").await, "both a.Created and a.Deleted fit");
    assert_eq!(encoded("AVRO", &events, r#"{"a.Deleted": {}}"#).await.unwrap(), [2]);
}

#[tokio::test]
async fn protobuf_reads_what_it_shows() {
    let schema = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; \
        import 'google/protobuf/any.proto';
        import 'confluent/type/decimal.proto'; enum E { A = 0; B = 1; } message N { int32 n = 1; }
        message M { uint64 id = 1; repeated E e = 2; map<int32, bytes> m = 3; \
                    google.protobuf.Timestamp at = 4;
                    google.protobuf.Any any = 5; confluent.type.Decimal sum = 6; oneof o \
         { double x = 7; bool y = 8; } }";
    let json = concat!(
        r#"{"id":18446744073709551615,"e":["B",7],"m":{"5":"0xff"},"at":"1970-01-01T00:01:00Z","#,
        r#""any":{"@type":"N","value":{"n":1}},"sum":"-1.25","x":"NaN"}"#,
    );
    assert_eq!(read_back("PROTOBUF", schema, json).await.unwrap(), json);
    assert_refused(read_back("PROTOBUF", schema, r#"{"x": 1, "y": true}"#).await, "only one field of o");
    assert_refused(read_back("PROTOBUF", schema, r#"{"e": ["C"]}"#).await, "e: 0: expected a value of E");
    assert_refused(read_back("PROTOBUF", "message M { required int32 a = 1; }", "{}").await, "is missing");
}

#[tokio::test]
async fn protobuf_message_is_named_if_several_fit() {
    let schema = "syntax = 'proto3'; message A { int32 id = 1; Part part = 2; } message Part { int32 p = 1; }
        message B { map<int32, int32> m = 1; message C { int32 id = 1; } }";
    assert_refused(read_back("PROTOBUF", schema, r#"{"id": 1}"#).await, "both A and B.C fit");
    assert_refused(read_back("PROTOBUF", schema, r#"{"p": 1}"#).await, "A has no field");

    let named = |name| encoded_as("PROTOBUF", schema, Some(name), r#"{"id": 1}"#);
    assert_eq!(named("A").await.unwrap(), [0, 8, 1]);
    assert_eq!(named("B.C").await.unwrap(), [4, 4, 0, 8, 1]);
    assert_eq!(named("D").await.unwrap_err(), "the schema has no message D");
}

#[tokio::test]
async fn json_is_checked_with_its_schema() {
    let schema = json!({
        "type": "object", "required": ["id"], "additionalProperties": false,
        "properties": {
            "id": { "type": "integer", "minimum": 1 }, "tags": { "items": { "$ref": "#/$defs/tag" } },
        },
        "$defs": { "tag": { "oneOf": [{ "enum": [null] }, { "type": "string", "pattern": "^a" }] } },
    });
    let written = encoded("JSON", &schema, r#"{"tags": [null, "ab"], "id": 1}"#).await;
    assert_eq!(written.unwrap(), br#"{"tags":[null,"ab"],"id":1}"#);
    for (json, why) in [
        ("{}", "\"id\" is missing"),
        (r#"{"id": "1"}"#, "id: expected type \"integer\""),
        (r#"{"id": 0}"#, "minimum 1"),
        (r#"{"id": 1, "other": 1}"#, "other: the schema does not allow it"),
        (r#"{"id": 1, "tags": ["b"]}"#, "tags: 0: it does not match"),
    ] {
        assert_refused(read_back("JSON", &schema, json).await, why);
    }
}

#[tokio::test]
async fn each_keyword_of_json_schema_refuses_only_what_breaks_it() {
    for (schema, right, wrong) in [
        (r#"{"multipleOf": 0.01}"#, "0.07", "0.075"),
        (r#"{"uniqueItems": true}"#, "[1, 2]", "[1, 1]"),
        (r#"{"contains": {"const": 2}}"#, "[1, 2]", "[1]"),
        (r#"{"items": [{}], "additionalItems": false}"#, "[1]", "[1, 2]"),
        (r#"{"minProperties": 1}"#, r#"{"a": 1}"#, "{}"),
        (r#"{"propertyNames": {"maxLength": 1}}"#, r#"{"a": 1}"#, r#"{"ab": 1}"#),
        (r#"{"patternProperties": {"^a": {}}, "additionalProperties": false}"#, r#"{"a": 1}"#, r#"{"b": 1}"#),
        (r#"{"dependencies": {"a": ["b"]}}"#, r#"{"b": 1}"#, r#"{"a": 1}"#),
        (r#"{"not": {"const": 1}}"#, "2", "1"),
        (r#"{"if": {"minimum": 5}, "then": {"const": 7}}"#, "2", "6"),
        (r#"{"oneOf": [{"minimum": 1}, {"maximum": 2}]}"#, "3", "2"),
        (r#"{"type": "string", "not": {"format": "date"}}"#, r#""a""#, "1"),
    ] {
        assert_eq!(encoded("JSON", schema, right).await.err(), None, "{schema}");
        assert!(encoded("JSON", schema, wrong).await.is_err(), "{schema}");
    }
}

#[tokio::test]
async fn endless_schemas_and_deep_input_are_refused() {
    let deep = r#"{"m":"#.repeat(2000) + "{}" + &"}".repeat(2000);
    for (format, schema, json) in [
        ("JSON", r##"{"anyOf": [{"$ref": "#"}, {"$ref": "#"}]}"##, format!("\"{}\"", "a".repeat(10_000))),
        (
            "AVRO",
            r#"{"type": "record", "name": "R", "fields": [{"name": "r", "type": "R", "default": {}}]}"#,
            "{}".to_owned(),
        ),
        ("PROTOBUF", "message M { optional M m = 1; }", deep),
    ] {
        assert!(encoded(format, schema, &json).await.is_err(), "{format}");
    }
}
