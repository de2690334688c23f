"""One order schema in three formats. Each function returns the referenced line schema and the order's."""
import base64
import json

from google.protobuf import descriptor_pb2, text_format


def versions(schema_type, subject, as_descriptor):
    """Request bodies: the line schema for `subject`, an order, a compatible order and an incompatible one."""
    build, name = {"AVRO": (avro, "parts.Line"), "JSON": (json_schema, "line.json"), "PROTOBUF": (descriptors if as_descriptor else protobuf, subject)}[schema_type]
    lines, orders = zip(build(name), build(name, has_note=True), build(name, has_numeric_id=True))
    references = [{"name": name, "subject": subject, "version": 1}]
    return [{"schemaType": schema_type, "schema": lines[0]}, *({"schemaType": schema_type, "schema": order, "references": references} for order in orders)]


def avro(reference, has_note=False, has_numeric_id=False):
    def record(name, types, *more):
        return json.dumps({"type": "record", "name": name, "fields": [*({"name": field, "type": kind} for field, kind in types.items()), *more]})

    types = {"id": "int" if has_numeric_id else "string", "lines": {"type": "array", "items": reference}, "tags": {"type": "map", "values": "string"}}
    note = [{"name": "note", "type": "string", "default": ""}] if has_note else []
    return record(reference, {"sku": "string", "count": "int"}), record("shop.Order", types, *note)


def json_schema(reference, has_note=False, has_numeric_id=False):
    string, integer = {"type": "string"}, {"type": "integer"}
    properties = {"id": integer if has_numeric_id else string, "lines": {"type": "array", "items": {"$ref": reference}}, "tags": {"type": "object", "additionalProperties": string}}
    return (json.dumps({"$id": reference, "type": "object", "properties": {"sku": string, "count": integer}}),
            json.dumps({"title": "Order", "type": "object", "properties": properties | ({"note": string} if has_note else {}), "additionalProperties": False}))


def protobuf(reference, has_note=False, has_numeric_id=False):
    return 'syntax = "proto3"; package parts; message Line { string sku = 1; int32 count = 2; }', f"""
        syntax = "proto3";
        package shop;
        import "{reference}";
        message Order {{
          {"int32" if has_numeric_id else "string"} id = 1;
          repeated parts.Line lines = 2;
          map<string, string> tags = 3;
          {"optional string note = 4;" if has_note else ""}
        }}"""


def descriptors(reference, has_note=False, has_numeric_id=False):
    """What protoc makes of the texts of `protobuf`."""
    def field(name, number, kind, more="", label="OPTIONAL"):
        return f"field {{ name: '{name}' number: {number} label: LABEL_{label} type: TYPE_{kind} {more} }}"

    line = f"name: '{reference}' package: 'parts' syntax: 'proto3' message_type {{ name: 'Line' {field('sku', 1, 'STRING')} {field('count', 2, 'INT32')} }}"
    note = field("note", 4, "STRING", "oneof_index: 0 proto3_optional: true") + " oneof_decl { name: '_note' }"
    order = f"""name: 'order.proto' package: 'shop' syntax: 'proto3' dependency: '{reference}'
        message_type {{
          name: 'Order'
          {field("id", 1, "INT32" if has_numeric_id else "STRING")}
          {field("lines", 2, "MESSAGE", "type_name: '.parts.Line'", "REPEATED")}
          {field("tags", 3, "MESSAGE", "type_name: '.shop.Order.TagsEntry'", "REPEATED")}
          {note if has_note else ""}
          nested_type {{ name: 'TagsEntry' options {{ map_entry: true }} {field("key", 1, "STRING")} {field("value", 2, "STRING")} }}
        }}"""
    return [base64.b64encode(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString()).decode() for text in (line, order)]
