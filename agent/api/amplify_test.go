package api_test

import (
	"encoding/base64"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"google.golang.org/protobuf/encoding/protowire"
)

const (
	asJSON     = "application/json"
	asYAML     = "application/yaml"
	asProtobuf = "application/vnd.kubernetes.protobuf"
)

// payload is a body or a query that costs much more than its size. In a body, KIND stands for the apiVersion and kind of the route.
type payload struct {
	name        string
	media       []string
	body, query string
}

// numbered joins n texts, in which # stands for their number.
func numbered(n int, text, separator string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = strings.ReplaceAll(text, "#", fmt.Sprint(i))
	}
	return strings.Join(list, separator)
}

func nested(depth int, open, inner, end string) string {
	return strings.Repeat(open, depth) + inner + strings.Repeat(end, depth)
}

// withMetadata returns an object of the route's kind.
func withMetadata(fields string) string { return `{KIND,"metadata":{"name":"web",` + fields + `}}` }

// withPod returns an object with a pod's spec both where a Pod and where a DaemonSet has it.
func withPod(spec string) string {
	return `{KIND,"metadata":{"name":"web"},"spec":{` + spec + `,"template":{"spec":{` + spec + `}}}}`
}

// protobufOf wraps a message in a field for each number, and those in the envelope of a kind.
func protobufOf(kind string, message []byte, path ...protowire.Number) string {
	for i := len(path) - 1; i >= 0; i-- {
		message = protowire.AppendBytes(protowire.AppendTag(nil, path[i], protowire.BytesType), message)
	}
	envelope := runtime.Unknown{Raw: message}
	if kind != "" {
		envelope.TypeMeta = runtime.TypeMeta{APIVersion: "v1", Kind: kind}
	}
	encoded, _ := envelope.Marshal()
	return "k8s\x00" + string(encoded)
}

// payloads has inputs far beyond each limit, and inputs just within them.
func payloads() []payload {
	var (
		documents = []string{asJSON, merge, strategic, applyPatch}
		yamls     = []string{asYAML, applyPatch}
		patches   = []string{jsonPatch}
		protobufs = []string{asProtobuf}
		long      = strings.Repeat("x", 1<<20)
		laughs    = "a0: &a0 [x, x, x, x, x, x, x, x]\n"
	)
	for i := 1; i < 10; i++ {
		laughs += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i, numbered(8, fmt.Sprint("*a", i-1), ","))
	}
	const tiny = "1e-999999999"
	limits := func(cpu string) string {
		return `"containers":[{"name":"main","image":"a","resources":{"requests":{"cpu":"1"},"limits":{"cpu":` + cpu + `}}}]`
	}
	fields, _ := (&metav1.ObjectMeta{Name: "web", ManagedFields: []metav1.ManagedFieldsEntry{{
		Manager: "a", Operation: "Update", APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(nested(9000, `{"f:a":`, "{}", "}")),
	}}}).Marshal()
	return []payload{
		{name: "aliases of a long text", media: yamls, body: "a: &a " + long[:20_000] + "\nb: [" + numbered(10_000, "*a", ",") + "]"},
		{name: "aliases of aliases", media: yamls, body: laughs},
		{name: "aliases in merge keys", media: yamls, body: "a: &a {" + numbered(2000, "k#: 1", ",") + "}\nb: [" + numbered(2000, "{<<: *a}", ",") + "]"},
		{name: "many YAML nodes", media: yamls, body: "a: {" + strings.Repeat("a,", 1<<20) + "}"},
		{name: "YAML nodes within the limit", media: yamls, body: "a: {" + numbered(49_000, "a#", ",") + "}"},
		{name: "duplicate YAML keys", media: yamls, body: "a: {" + strings.Repeat("a,", 49_000) + "}"},
		{name: "deep YAML", media: yamls, body: "a: " + nested(9000, "[", "", "]")},
		{name: "a quantity in a binary value", media: yamls, body: `{apiVersion: v1, kind: Pod, spec: {overhead: {cpu: !!binary ` + base64.StdEncoding.EncodeToString([]byte(tiny)) + `}}}`},

		{name: "many values", media: documents, body: withMetadata(`"managedFields":[` + strings.Repeat("{},", 1e6) + `{}]`)},
		{name: "a list of many values", media: []string{asJSON, jsonPatch}, body: "[" + strings.Repeat("{},", 1e6) + "{}]"},
		{name: "deep JSON", media: documents, body: nested(9000, `{"a":`, `"`+long+`"`, "}")},
		{name: "a long text deep within the limit", media: documents, body: nested(40, `{"a":`, `"`+long+`"`, "}")},
		{name: "invalid labels within the limit", media: documents, body: withMetadata(`"labels":{` + numbered(49_000, `"-#":"-"`, ",") + `}`)},
		{name: "annotations within the limit", media: documents, body: withMetadata(`"annotations":{` + numbered(24_000, `"a#":""`, ",") + `}`)},
		{name: "finalizers within the limit", media: documents, body: withMetadata(`"finalizers":[` + numbered(5000, `"-#"`, ",") + `]`)},
		{name: "duplicates below a long key", media: documents, body: `{"` + long + `":{` + numbered(200, `"#":1,"#":1`, ",") + `}}`},
		{name: "deep managed fields", media: documents, body: withMetadata(`"managedFields":[{"fieldsType":"FieldsV1","fieldsV1":` + nested(9000, `{"f:a":`, "{}", "}") + `}]`)},
		{name: "JSON in keys of managed fields", media: documents, body: withMetadata(`"managedFields":[{"operation":"Update","apiVersion":"v1","fieldsType":"FieldsV1","fieldsV1":{` +
			numbered(350, `"v:[#,`+strings.Repeat("{},", 2600)+`1]":{}`, ",") + `}}]`)},
		{name: "many containers", media: documents, body: withPod(`"containers":[` + strings.Repeat("{},", 4e5) + `{}]`)},
		{name: "containers within the limit", media: documents, body: withPod(`"containers":[` + numbered(5000, `{"name":"-#"}`, ",") + `]`)},
		{name: "errors below a long name", media: documents, body: withPod(`"containers":[{"name":"` + long + `","args":[` + numbered(5000, "#", ",") + `]}]`)},
		{name: "errors within the limit", media: documents, body: withPod(`"containers":[` + numbered(4, `{"name":"#","args":[`+strings.Repeat("1,", 4999)+`1]}`, ",") + `]`)},
		{name: "invalid values of a selector", media: documents, body: `{KIND,"metadata":{"name":"web"},"spec":{"selector":{"matchExpressions":[{"key":"a","operator":"In","values":[` + numbered(5000, `"-#"`, ",") + `]}]}}}`},
		{name: "invalid values of an affinity", media: documents, body: withPod(`"affinity":{"nodeAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":{"nodeSelectorTerms":[` +
			`{"matchExpressions":[{"key":"a","operator":"In","values":[` + numbered(5000, `"-#"`, ",") + `]}]}]}}}`)},
		{name: "invalid waves", media: documents, body: withMetadata(`"annotations":{"picket.io/waves":"a in (` + numbered(20_000, "-#", ",") + `)"}`)},
		{name: "a tiny quantity", media: documents, body: withPod(limits(`"` + tiny + `"`))},
		{name: "a huge quantity", media: documents, body: withPod(limits("1e999999999"))},
		{name: "a quantity of many digits", media: documents, body: withPod(limits(`"` + strings.Repeat("9", 1<<20) + `"`))},
		{name: "a quantity in another kind", media: documents, body: `{"apiVersion":"v1","kind":"Pod","spec":{"overhead":{"cpu":"` + tiny + `"}}}`},
		{name: "a quantity in a name", media: documents, body: withPod(strings.ReplaceAll(limits(`"1"`), "cpu", "hugepages-"+tiny))},
		{name: "a quantity in the applied manifest", media: documents, body: withMetadata(fmt.Sprintf(`"annotations":{%q:%q}`, corev1.LastAppliedConfigAnnotation, `{"spec":{"overhead":{"cpu":"`+tiny+`"}}}`))},

		{name: "copies that double", media: patches, body: `[{"op":"add","path":"/metadata/managedFields","value":[{}]},` + numbered(100, `{"op":"copy","from":"/metadata","path":"/metadata/a#"}`, ",") + "]"},
		{name: "copies of many values", media: patches, body: `[{"op":"add","path":"/spec/template/spec/containers/0/env","value":[` + strings.Repeat("{},", 4999) + `{}]},` +
			numbered(190, `{"op":"copy","from":"/spec/template/spec/containers/0","path":"/spec/template/spec/containers/-"}`, ",") + "]"},
		{name: "copies that nest", media: patches, body: `[{"op":"add","path":"/a","value":{}},` + numbered(3000, `{"op":"add","path":"/b","value":{}},{"op":"move","from":"/a","path":"/b/a"},{"op":"move","from":"/b","path":"/a"}`, ",") + "]"},
		{name: "insertions", media: patches, body: `[{"op":"add","path":"/a","value":[]},` + numbered(9999, `{"op":"add","path":"/a/0","value":1}`, ",") + "]"},
		{name: "a quantity by a patch", media: patches, body: `[{"op":"add","path":"/spec/template/spec/overhead","value":{"cpu":"` + tiny + `"}}]`},

		{name: "many messages", media: protobufs, body: protobufOf("", []byte(strings.Repeat("\x8a\x01\x00", 1e6)), 1)},
		{name: "many messages of another kind", media: protobufs, body: protobufOf("Pod", []byte(strings.Repeat("\x12\x00", 1e6)), 2)},
		{name: "a quantity in protobuf", media: protobufs, body: protobufOf("Pod", []byte(tiny), 2, 32, 2, 1)},
		{name: "deep managed fields in protobuf", media: protobufs, body: protobufOf("", fields, 1)},
		{name: "JSON declared as protobuf", media: protobufs, body: "[" + strings.Repeat("{},", 1e6) + "{}]"},

		{name: "invalid values of a label selector", query: "labelSelector=a+in+(" + numbered(9000, "-#", ",") + ")"},
		{name: "invalid values of a selector of hosts", query: "image=a&hosts=a+in+(" + numbered(9000, "-#", ",") + ")"},
		{name: "a long field selector", query: "fieldSelector=" + numbered(3000, "metadata.name!=#", ",")},
		{name: "large numbers", query: "limit=9223372036854775807&tailLines=9223372036854775807&limitBytes=9223372036854775807"},
	}
}
