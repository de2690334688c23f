// franz-go and its registry client, for schemas.py.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

const schemaHeader = "__value_schema_id"

type schemaRequest struct {
	Method, Subject, Topic, Defect string
	Schema                         sr.Schema
	ID, Count                      int
	Value                          json.RawMessage
	Header                         bool
}

type schemaClient struct {
	registry *sr.Client
	producer *kgo.Client
	framing  sr.ConfluentHeader
	guids    map[int]string
}

// A codec converts between JSON and the payloads of one schema.
type codec struct {
	encode, decode func([]byte) []byte
	indexes        []int
}

func serveSchemas(url string) {
	client := schemaClient{registry: checked(sr.NewClient(sr.URLs(url))), producer: open(), guids: map[int]string{}}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var request schemaRequest
		must(input.Decode(&request))
		must(json.NewEncoder(os.Stdout).Encode(client.handle(request)))
	}
}

func (c *schemaClient) handle(request schemaRequest) (response map[string]any) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	response = map[string]any{}
	defer func() {
		if failure := recover(); failure != nil {
			response["error"] = fmt.Sprint(failure)
			err, _ := failure.(error)
			if refusal, ok := errors.AsType[*sr.ResponseError](err); ok {
				response["code"] = refusal.ErrorCode
			} else if refusal, ok := errors.AsType[*kerr.Error](err); ok {
				response["code"] = refusal.Code
			}
		}
	}()
	serialized := sr.WithParams(ctx, sr.Format("serialized"))
	switch request.Method {
	case "register":
		created := checked(c.registry.CreateSchema(ctx, request.Subject, request.Schema))
		c.guids[created.ID], response["result"] = created.GUID, created.ID
	case "produce":
		c.produce(serialized, request)
	case "consume":
		response["result"] = c.consume(serialized, request)
	}
	return response
}

func (c *schemaClient) produce(ctx context.Context, request schemaRequest) {
	codec := c.codec(ctx, checked(c.registry.SchemaByID(ctx, request.ID)))
	record := &kgo.Record{Topic: request.Topic, Value: codec.encode(request.Value)}
	if request.Defect == "truncated" {
		record.Value = record.Value[:len(record.Value)-1]
	}
	if request.Header {
		record.Headers = []kgo.RecordHeader{{Key: schemaHeader, Value: checked(c.framing.AppendEncodeGUID(nil, c.guids[request.ID], codec.indexes))}}
	} else {
		record.Value = append(checked(c.framing.AppendEncode(nil, request.ID, codec.indexes)), record.Value...)
	}
	must(c.producer.ProduceSync(ctx, record).FirstErr())
}

func (c *schemaClient) consume(ctx context.Context, request schemaRequest) (values []json.RawMessage) {
	consumer := open(kgo.ConsumeTopics(request.Topic))
	defer consumer.Close()
	for len(values) < request.Count {
		fetches := consumer.PollRecords(ctx, request.Count-len(values))
		must(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { values = append(values, c.decode(ctx, record)) })
	}
	return values
}

func (c *schemaClient) decode(ctx context.Context, record *kgo.Record) []byte {
	for _, header := range record.Headers {
		if header.Key == schemaHeader {
			guid, _, err := c.framing.DecodeGUID(header.Value)
			must(err)
			return c.codec(ctx, checked(c.registry.SchemaByGUID(ctx, guid)).Schema).decode(record.Value)
		}
	}
	id, payload, err := c.framing.DecodeID(record.Value)
	must(err)
	codec := c.codec(ctx, checked(c.registry.SchemaByID(ctx, id)))
	if codec.indexes != nil {
		_, payload, err = c.framing.DecodeIndex(payload, 1)
		must(err)
	}
	return codec.decode(payload)
}

func (c *schemaClient) codec(ctx context.Context, schema sr.Schema) codec {
	references := map[string]string{}
	for _, reference := range schema.References {
		references[reference.Name] = checked(c.registry.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema.Schema
	}
	switch schema.Type {
	case sr.TypeAvro:
		return avroCodec(schema.Schema, references)
	case sr.TypeProtobuf:
		return protobufCodec(schema.Schema, references)
	}
	unchanged := func(text []byte) []byte { return text }
	return codec{encode: unchanged, decode: unchanged}
}

func avroCodec(text string, references map[string]string) codec {
	var names avro.SchemaCache
	for _, reference := range references {
		checked(avro.ParseWithCache(reference, "", &names))
	}
	schema, api := checked(avro.ParseWithCache(text, "", &names)), avro.Config{}.Freeze()
	return codec{
		encode: func(text []byte) []byte {
			var value any
			must(json.Unmarshal(text, &value))
			return checked(api.Marshal(schema, withIntegers(value)))
		},
		decode: func(payload []byte) []byte {
			var value any
			must(api.Unmarshal(schema, payload, &value))
			return checked(json.Marshal(value))
		},
	}
}

// withIntegers converts the floats as which JSON numbers are decoded.
func withIntegers(value any) any {
	switch value := value.(type) {
	case float64:
		return int(value)
	case []any:
		for index, item := range value {
			value[index] = withIntegers(item)
		}
	case map[string]any:
		for key, item := range value {
			value[key] = withIntegers(item)
		}
	}
	return value
}

func protobufCodec(serialized string, references map[string]string) codec {
	var files protoregistry.Files
	link := func(name, serialized string) protoreflect.FileDescriptor {
		var file descriptorpb.FileDescriptorProto
		must(proto.Unmarshal(checked(base64.StdEncoding.DecodeString(serialized)), &file))
		file.Name = &name
		return checked(protodesc.NewFile(&file, &files))
	}
	for name, reference := range references {
		must(files.RegisterFile(link(name, reference)))
	}
	message := dynamicpb.NewMessage(link("root", serialized).Messages().Get(0))
	return codec{
		encode: func(text []byte) []byte {
			must(protojson.Unmarshal(text, message))
			return checked(proto.Marshal(message))
		},
		decode: func(payload []byte) []byte {
			must(proto.Unmarshal(payload, message))
			return checked(protojson.Marshal(message))
		},
		indexes: []int{0},
	}
}

func checked[T any](value T, err error) T {
	must(err)
	return value
}
