use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::encode_varint;

use super::*;

/// A field with a length: a string, bytes or a message.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    encode_varint(content.len() as u64, &mut bytes);
    [&bytes, content].concat()
}

/// Decodes with the first message of a file in proto3.
async fn first_message(text: &str, message: &[u8]) -> Result<String, String> {
    shown_with("PROTOBUF", format!("syntax = 'proto3'; {text}"), &[&[0], message].concat()).await
}

#[tokio::test]
async fn fields_have_the_order_and_names_of_the_schema() {
    let text = "enum E { option allow_alias = true; A = 0; B = 1; C = 0; } enum F { D = 0; }
        message M { uint64 big_id = 9; float f = 1; repeated E e = 2; map<int32, bytes> m = 3;
                    optional int32 absent = 4; string empty = 5; }";
    let message = [
        [&[13][..], &f32::NAN.to_le_bytes(), &[72], &[255; 9], &[1]].concat(),
        field(2, &[1, 7]),
        field(3, &[&[8, 5], &field(2, &[255])[..]].concat()),
    ];
    let expected = r#"{"big_id":18446744073709551615,"f":"NaN","e":["B",7],"m":{"5":"0xff"},"empty":""}"#;
    assert_eq!(first_message(text, &message.concat()).await.unwrap(), expected);
}

#[tokio::test]
async fn indexes_choose_the_message() {
    let text =
        "message A { optional int32 a = 1; } message B { message C {} message D { optional int32 d = 1; } }";
    assert_eq!(shown_with("PROTOBUF", text, &[2, 0, 8, 1]).await.unwrap(), r#"{"a":1}"#);
    assert_eq!(shown_with("PROTOBUF", text, &[4, 2, 2, 8, 1]).await.unwrap(), r#"{"d":1}"#);
    assert_refused(shown_with("PROTOBUF", text, &[2, 4]).await, "no message with index 2");
    assert_refused(shown_with("PROTOBUF", text, &[1]).await, "negative");
    assert_refused(shown_with("PROTOBUF", text, &[254, 255, 255, 255, 15]).await, "cannot decode");
}

#[tokio::test]
async fn groups_of_proto2_are_messages() {
    let text = "message M { optional group G = 1 { optional int32 a = 2; } optional int32 b = 3; }";
    assert_eq!(
        shown_with("PROTOBUF", text, &[0, 11, 16, 1, 12, 24, 2]).await.unwrap(),
        r#"{"g":{"a":1},"b":2}"#
    );
}

#[tokio::test]
async fn well_known_imports_need_no_reference() {
    let text = "import 'google/protobuf/timestamp.proto'; import 'google/protobuf/any.proto';
        import 'confluent/type/decimal.proto'; import 'confluent/meta.proto';
        message M { google.protobuf.Timestamp at = 1; repeated google.protobuf.Any any = 2;
                    confluent.type.Decimal sum = 3 [(confluent.field_meta) = { doc: 'x' }]; }
        message N { int32 n = 1; }";
    let any = |url: &[u8]| field(2, &[field(1, url), field(2, &[8, 1])].concat());
    let message = [field(1, &[8, 60]), any(b"x/N"), any(b"x/Y"), field(3, &[10, 1, 125, 24, 2])].concat();
    let any = r#"[{"@type":"N","value":{"n":1}},{"type_url":"x/Y","value":"0x0801"}]"#;
    let expected = format!(r#"{{"at":"1970-01-01T00:01:00Z","any":{any},"sum":"1.25"}}"#);
    assert_eq!(first_message(text, &message).await.unwrap(), expected);
}

#[tokio::test]
async fn reference_may_be_a_compiled_file() {
    let registry = MockRegistry::start().await;
    let text = "import 'a/b.proto'; message M { optional B b = 1; }";
    registry.add("/schemas/ids/1", "PROTOBUF", text, &["a/b.proto"]);
    let file = protox::file::File::from_source("b.proto", "message B { optional bool on = 1; }").unwrap();
    let compiled = BASE64_STANDARD.encode(file.file_descriptor_proto().encode_to_vec());
    registry.add("/subjects/a%2Fb.proto/versions/1", "PROTOBUF", compiled, &[]);
    assert_eq!(shown(&registry.decoder(), 1, &[0, 10, 2, 8, 1]).await.unwrap(), r#"{"b":{"on":true}}"#);
}

#[tokio::test]
async fn bytes_of_another_schema_are_refused() {
    let text = "message M { int32 a = 1; M m = 2; }";
    assert_refused(first_message(text, &[24, 1]).await, "M has no field 3");
    for message in [&[8][..], &[8, 1, 0], &[18, 9], &[12], &[10, 0]] {
        assert_refused(first_message(text, message).await, "cannot decode");
    }
}

#[tokio::test]
async fn deep_records_are_refused() {
    let deep = (0..2000).fold(Vec::new(), |inner, _| field(1, &inner));
    assert_refused(first_message("message M { M m = 1; }", &deep).await, "nested");
    let any = |inner: Vec<u8>, _| [field(1, b"/google.protobuf.Any"), field(2, &inner)].concat();
    let text = "import 'google/protobuf/any.proto'; message M { google.protobuf.Any any = 1; }";
    assert_refused(first_message(text, &field(1, &(0..2000).fold(Vec::new(), any))).await, "nested");
}

#[tokio::test]
async fn few_bytes_cannot_ask_for_much_memory() {
    let text = "message M { repeated M m = 1; repeated bool b = 2; }";
    assert_refused(first_message(text, &[10, 0].repeat(100_000)).await, "bytes of memory");
    assert_refused(first_message(text, &field(2, &vec![1; 1 << 20])).await, "bytes of memory");
}

#[tokio::test]
async fn deep_text_does_not_overflow_the_stack() {
    assert_refused(first_message(&"message M {".repeat(50_000), &[]).await, "cannot parse");
    let option = format!("option (o) = {}{};", "{o".repeat(100_000) + "{}", "}".repeat(100_000));
    let path = format!("option (o){} = 1;", ".o".repeat(100_000));
    let declared = "import 'google/protobuf/descriptor.proto'; message O { O o = 1; }
        extend google.protobuf.MessageOptions { O o = 5000; }";
    for option in [option, path] {
        assert_eq!(first_message(&format!("message M {{ {option} }} {declared}"), &[]).await.unwrap(), "{}");
    }
    assert_refused(first_message(&format!("package a{};", ".a".repeat(100_000)), &[]).await, "too long");
}

#[tokio::test]
async fn all_files_of_google_type_need_no_reference() {
    let types = "Calendar_Period Color Date DateTime DayOfWeek Decimal Expr Fraction Interval LatLng \
        Localized_Text Money Month Phone_Number Postal_Address Quaternion TimeOfDay";
    for name in types.split(' ') {
        let import = format!("import 'google/type/{}.proto';", name.to_lowercase());
        let text = format!("{import} message M {{ optional google.type.{} f = 1; }}", name.replace('_', ""));
        assert_eq!(first_message(&text, &[]).await.as_deref(), Ok("{}"), "{name}");
    }
}

#[tokio::test]
async fn nested_message_after_a_map_is_found_as_java_and_as_python_count() {
    let declared = "repeated .M.LEntry l = 1; message LEntry \
         { option map_entry = true; string key = 1; string value = 2; }";
    for map in ["map<string, string> l = 1;", declared] {
        let text = format!("syntax = 'proto3'; message M {{ {map} message N {{ string id = 1; }} }}");
        for (payload, expected) in [
            (&b"\x04\0\0\n\x01a"[..], r#"{"id":"a"}"#),
            (b"\x04\0\x02\n\x01a", r#"{"id":"a"}"#),
            (b"\0\n\x06\n\x01a\x12\x01b", r#"{"l":{"a":"b"}}"#),
        ] {
            assert_eq!(shown_with("PROTOBUF", &text, payload).await.as_deref(), Ok(expected), "{map}");
        }
    }
}

#[tokio::test]
async fn package_may_have_the_names_of_hosts_and_tables() {
    let text = "package shop-db.2024_orders; message M { optional shop-db.2024_orders.M m = 1; }";
    assert_eq!(first_message(text, &[10, 0]).await.unwrap(), r#"{"m":{}}"#);
}

#[tokio::test]
async fn header_has_the_guid_and_the_indexes() {
    let registry = MockRegistry::start().await;
    let text = "message A {} message B { repeated int32 b = 1; }";
    registry.add("/schemas/guids/01010101-0101-0101-0101-010101010101", "PROTOBUF", text, &[]);

    let header = [&[1; 17][..], &[2, 2]].concat();
    let decoded =
        decode_framed(&registry.decoder(), Framed::of(Role::Value, &[], Some(&header)).unwrap()).await;
    assert_eq!(json!(decoded)["json"], json!({ "b": [] }));
}

#[tokio::test]
async fn edition_is_decoded_and_encoded() {
    let compiled = b"\n\x07m.proto\"\x0f\n\x01M\x12\n\n\x02id\x18\x01 \x01(\tb\x08editionsp\xe8\x07";
    let text = r#"// It's an edition.
        edition = "2024"; import option "o.proto"; option features.utf8_validation = NONE;
        export message M { reserved a, b; extensions 10 to 20; string id = 1 [default = "x"]; E e = 2; }
        local enum E { option features.enum_type = CLOSED; ONE = 1; }"#;
    for schema in [text, &BASE64_STANDARD.encode(compiled)] {
        assert_eq!(shown_with("PROTOBUF", schema, b"\0\n\x01a").await.unwrap(), r#"{"id":"a"}"#);
        assert_eq!(encoder::encoded("PROTOBUF", schema, r#"{"id":""}"#).await.unwrap(), b"\0\n\0");
    }
}

#[tokio::test]
async fn edition_or_syntax_that_is_not_supported_is_named() {
    let text = "edition = '2023'; message M { M m = 1 [features.message_encoding = DELIMITED]; }";
    assert_refused(shown_with("PROTOBUF", text, &[0, 11, 12]).await, "edition 2023");

    let compiled = BASE64_STANDARD.encode(b"B\x05\x92\x03\x02\x28\x02b\x08editionsp\xe8\x07");
    for schema in [text, &compiled] {
        assert_refused(
            encoder::read_back("PROTOBUF", schema, "{}").await,
            "DELIMITED of Protobuf edition 2023",
        );
    }
    assert_refused(
        shown_with("PROTOBUF", BASE64_STANDARD.encode(b"b\x06proto4"), &[0]).await,
        "\"proto4\" is not known",
    );
}
