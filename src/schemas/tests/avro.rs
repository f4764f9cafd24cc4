use prost_reflect::prost::encoding::encode_varint;

use super::*;

fn long(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_varint(((number << 1) ^ (number >> 63)) as u64, &mut bytes);
    bytes
}

fn record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields: Vec<Value> =
        fields.iter().map(|(name, kind)| json!({ "name": name, "type": kind })).collect();
    json!({ "type": "record", "name": name, "fields": fields })
}

fn array(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

fn decimal(scale: u64) -> Value {
    json!({ "type": "bytes", "logicalType": "decimal", "precision": scale + 9, "scale": scale })
}

#[tokio::test]
async fn values_are_shown_and_encoded_as_people_write_them() {
    let logical = |kind, name| json!({ "type": kind, "logicalType": name });
    let fixed = |size, name| json!({ "type": "fixed", "name": "F", "size": size, "logicalType": name });
    for (schema, payload, expected) in [
        (json!("long"), long(i64::MAX), "9223372036854775807"),
        (json!("float"), 0.1_f32.to_le_bytes().into(), "0.1"),
        (json!("double"), f64::NAN.to_le_bytes().into(), r#""NaN""#),
        (json!("float"), f32::NEG_INFINITY.to_le_bytes().into(), r#""-Infinity""#),
        (json!("bytes"), b"hi".into(), r#""hi""#),
        (json!(["bytes"]), vec![0, 4, 0, 255], r#""0x00ff""#),
        (array(json!(["null", "int"])), vec![4, 0, 2, 6, 0], "[null,3]"),
        (json!({ "type": "map", "values": "int" }), b"\x04\x02b\x02\x02a\x04\0".into(), r#"{"a":2,"b":1}"#),
        (json!({ "type": "enum", "name": "E", "symbols": ["A", "B"] }), vec![2], r#""B""#),
        (decimal(2), vec![4, 0xfb, 0x32], r#""-12.30""#),
        (logical("int", "date"), long(19_782), r#""2024-02-29""#),
        (logical("int", "date"), long(i32::MAX.into()), "2147483647"),
        (logical("int", "date"), long(2_932_896), r#""9999-12-31""#),
        (logical("long", "timestamp-millis"), long(253_402_300_799_000), r#""9999-12-31T23:59:59Z""#),
        (record("shop-db.2024_orders.Value", &[("größe", json!("int"))]), vec![2], r#"{"größe":1}"#),
        (json!({ "type": "enum", "name": "E", "namespace": "a-b", "symbols": ["x y"] }), vec![0], r#""x y""#),
        (json!({ "type": "error", "name": "E", "fields": [] }), vec![], "{}"),
        (logical("int", "time-millis"), long(3_600_500), r#""01:00:00.5""#),
        (logical("long", "timestamp-millis"), long(-1), r#""1969-12-31T23:59:59.999Z""#),
        (logical("long", "timestamp-millis"), long(i64::MAX), "9223372036854775807"),
        (logical("long", "local-timestamp-micros"), long(1), r#""1970-01-01T00:00:00.000001""#),
        (fixed(16, "uuid"), vec![0x11; 16], r#""11111111-1111-1111-1111-111111111111""#),
        (fixed(12, "duration"), vec![1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0], r#""P1M2DT0.003S""#),
    ] {
        assert_eq!(shown_with("AVRO", &schema, &payload).await.as_deref(), Ok(expected), "{schema}");
        assert_eq!(encoder::read_back("AVRO", &schema, expected).await.as_deref(), Ok(expected), "{schema}");
    }
    assert_eq!(shown_with("AVRO", logical("string", "uuid"), b"\x04no").await.unwrap(), r#""no""#);
}

#[tokio::test]
async fn references_may_share_a_reference() {
    let registry = MockRegistry::start().await;
    let order = record("shop.Order", &[("z", json!("Item")), ("a", json!(["null", "base.Money"]))]);
    registry.add("/schemas/ids/1", "AVRO", order, &["base.Money", "shop.Item"]);
    let item = record("shop.Item", &[("price", json!("base.Money"))]);
    registry.add("/subjects/shop.Item/versions/1", "AVRO", item, &["base.Money"]);
    registry.add(
        "/subjects/base.Money/versions/1",
        "AVRO",
        record("base.Money", &[("sum", decimal(1))]),
        &[],
    );
    let expected = r#"{"z":{"price":{"sum":"0.5"}},"a":{"sum":"1.0"}}"#;
    assert_eq!(shown(&registry.decoder(), 1, &[2, 5, 2, 2, 10]).await.unwrap(), expected);
}

#[tokio::test]
async fn default_of_the_wrong_type_does_not_matter() {
    let field = json!({ "name": "default", "type": "int", "default": null });
    let schema = json!({ "type": "record", "name": "R", "fields": [field] });
    assert_eq!(shown_with("AVRO", schema, &[2]).await.unwrap(), r#"{"default":1}"#);
}

#[tokio::test]
async fn missing_and_trailing_bytes_are_refused() {
    assert_refused(shown_with("AVRO", "\"int\"", &[2, 0, 0]).await, "2 bytes are left");
    for schema in [json!("string"), json!("boolean"), json!(["null", "int"])] {
        assert_refused(shown_with("AVRO", schema, &[]).await, "cannot decode");
    }
    assert_refused(shown_with("AVRO", "\"string\"", &[8, b'a']).await, "cannot decode");
}

#[tokio::test]
async fn few_bytes_cannot_ask_for_much_memory() {
    let nulls = array(json!("null"));
    let many_blocks = [long(1000), [long(100_000), long(0)].concat().repeat(1000), long(0)].concat();
    for (schema, payload) in [
        (nulls.clone(), long(1 << 40)),
        (array(nulls), many_blocks),
        (json!("string"), long(400 << 20)),
        (json!({ "type": "fixed", "name": "F", "size": 1_u64 << 40 }), vec![]),
    ] {
        assert_refused(shown_with("AVRO", schema, &payload).await, "alloc");
    }
    assert_refused(shown_with("AVRO", decimal(1 << 40), &[2, 1]).await, "too many digits");
    let padded = [long(10_000), [2, 1].repeat(10_000), long(0)].concat();
    assert_refused(shown_with("AVRO", array(decimal(1000)), &padded).await, "its JSON has more than");
}

#[tokio::test]
async fn schema_that_doubles_at_each_level_is_refused() {
    let doubled = (1..30).fold(record("R0", &[]), |inner, level| {
        record(&format!("R{level}"), &[("a", inner), ("b", json!(format!("R{}", level - 1)))])
    });
    assert_refused(shown_with("AVRO", doubled, &[]).await, "alloc");
}

#[tokio::test]
async fn recursion_has_a_limit() {
    let list = record("List", &[("next", json!(["null", "List"]))]);
    let links = |count| [vec![2; count], vec![0]].concat();
    assert!(shown_with("AVRO", &list, &links(60)).await.is_ok());
    assert_refused(shown_with("AVRO", &list, &links(1_000_000)).await, "recursion");
    assert_refused(shown_with("AVRO", record("R", &[("again", json!("R"))]), &[]).await, "recursion");
    assert_refused(shown_with("AVRO", "[".repeat(500_000), &[]).await, "recursion");
}

#[tokio::test]
async fn schema_with_long_names_or_many_parts_is_refused() {
    assert_refused(shown_with("AVRO", record(&"a".repeat(600), &[]), &[]).await, "too long");
    assert_refused(shown_with("AVRO", json!(vec!["int"; 40_000]), &[]).await, "parts");
}
