// Tests of the registry with franz-go's client for it. SCHEMA_REGISTRY is the registry's URL.
package schemas

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
)

func connect(t *testing.T) *sr.Client {
	url := os.Getenv("SCHEMA_REGISTRY")
	if url == "" {
		t.Fatal("SCHEMA_REGISTRY is not set")
	}
	return must(sr.NewClient(sr.URLs(url)))(t)
}

// must wraps a call's results in a function that returns the value, or fails the test on an error.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return value
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func refused(t *testing.T, err error, want *sr.Error) {
	t.Helper()
	var response *sr.ResponseError
	if !errors.As(err, &response) || response.ErrorCode != want.Code {
		t.Fatalf("got %v, want %s", err, want.Name)
	}
}

func unique() string {
	return "go_" + rand.Text()
}

func ride(name string, moreFields string) sr.Schema {
	text := `{"name":%q,"type":"record","fields":[{"name":"fare","type":"int"}%s]}`
	return sr.Schema{Schema: fmt.Sprintf(text, name, moreFields)}
}

func TestEachTypeIsRegisteredAndFound(t *testing.T) {
	client, ctx, name := connect(t), t.Context(), unique()
	for _, schema := range []sr.Schema{
		ride(name, ""),
		{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message ` + name + ` { int32 fare = 1; }`},
		{Type: sr.TypeJSON, Schema: `{"title": "` + name + `", "type": "object"}`},
	} {
		subject := unique() + "/a b"
		created := must(client.CreateSchema(ctx, subject, schema))(t)
		equal(t, created.Version, 1)
		equal(t, created.Type, schema.Type)
		equal(t, must(client.LookupSchema(ctx, subject, schema))(t).ID, created.ID)
		equal(t, must(client.SchemaByID(ctx, created.ID))(t).Schema, created.Schema.Schema)
		equal(t, must(client.SchemaByGUID(ctx, created.GUID))(t).Schema.Schema, created.Schema.Schema)
		equal(t, must(client.SchemaTextByVersion(ctx, subject, -1))(t), created.Schema.Schema)
		equal(t, must(client.SubjectsByID(ctx, created.ID))(t), []string{subject})
	}
}

func TestARecordNamesItsSchema(t *testing.T) {
	type tip struct {
		Cents int `json:"cents"`
	}
	client, ctx := connect(t), t.Context()
	text := `{"title":"` + unique() + `","properties":{"cents":{"type":"integer"}}}`
	created := must(client.CreateSchema(ctx, unique(), sr.Schema{Type: sr.TypeJSON, Schema: text}))(t)
	serde := sr.NewSerde()
	serde.Register(created.ID, tip{}, sr.EncodeFn(json.Marshal), sr.DecodeFn(json.Unmarshal))
	record := must(serde.Encode(tip{Cents: 150}))(t)

	id, _, err := serde.DecodeID(record)
	check(t, err)
	equal(t, must(connect(t).SchemaTextByID(ctx, id))(t), text)
}

func TestCompatibilityLevelIsEnforced(t *testing.T) {
	client, ctx, subject := connect(t), t.Context(), unique()
	withTip := ride(subject, `,{"name":"tip","type":"int"}`)
	must(client.CreateSchema(ctx, subject, ride(subject, "")))(t)

	verdict := must(client.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, -1, withTip))(t)
	if verdict.Is || !strings.Contains(strings.Join(verdict.Messages, " "), "tip") {
		t.Fatalf("the verdict should refuse and name the field: %+v", verdict)
	}
	_, err := client.CreateSchema(ctx, subject, withTip)
	// The client's ErrIncompatibleSchema still has 409, which Confluent's registry sent until 2025.
	refused(t, err, &sr.Error{Code: 40901, Name: "INCOMPATIBLE_SCHEMA"})

	check(t, client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatForward}, subject)[0].Err)
	equal(t, client.Compatibility(ctx, subject)[0].Level, sr.CompatForward)
	equal(t, must(client.CreateSchema(ctx, subject, withTip))(t).Version, 2)
	equal(t, len(must(client.Schemas(ctx, subject))(t)), 2)

	check(t, client.ResetCompatibility(ctx, subject)[0].Err)
	refused(t, client.Compatibility(ctx, subject)[0].Err, sr.ErrSubjectLevelCompatibilityNotConfigured)
}

func TestAReferencedSchemaIsDeletedLast(t *testing.T) {
	client, ctx, used, user := connect(t), t.Context(), unique(), unique()
	must(client.CreateSchema(ctx, used, ride(used, "")))(t)
	schema := ride(user, `,{"name":"previous","type":"`+used+`"}`)
	schema.References = []sr.SchemaReference{{Name: used, Subject: used, Version: 1}}
	created := must(client.CreateSchema(ctx, user, schema))(t)
	equal(t, must(client.SchemaReferences(ctx, used, 1))(t), []sr.SubjectSchema{created})

	refused(t, client.DeleteSchema(ctx, used, 1, sr.SoftDelete), sr.ErrReferenceExists)
	for _, subject := range []string{user, used} {
		equal(t, must(client.DeleteSubject(ctx, subject, sr.SoftDelete))(t), []int{1})
		equal(t, must(client.DeleteSubject(ctx, subject, sr.HardDelete))(t), []int{1})
	}
	_, err := client.SubjectVersions(ctx, used)
	refused(t, err, sr.ErrSubjectNotFound)
}

func TestAnImportIntoAContextKeepsIDAndVersion(t *testing.T) {
	client, ctx, name := connect(t), t.Context(), unique()
	subject := ":." + name + ":rides-value"
	check(t, client.SetMode(ctx, sr.ModeImport, subject)[0].Err)
	equal(t, client.Mode(ctx, subject)[0].Mode, sr.ModeImport)
	created := must(client.CreateSchemaWithIDAndVersion(ctx, subject, ride(name, ""), 4711, 7))(t)
	equal(t, []int{created.ID, created.Version}, []int{4711, 7})

	inContext := sr.InContext(ctx, "."+name)
	equal(t, must(client.SchemaByID(inContext, 4711))(t).Schema, created.Schema.Schema)
	equal(t, must(client.SubjectVersions(inContext, "rides-value"))(t), []int{7})
}
