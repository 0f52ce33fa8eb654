package decodelimit

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
)

func expect(t *testing.T, input string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%.80s: got %v, want %q", input, err, want)
	}
}

func TestJSON(t *testing.T) {
	list := func(n int) string { return "[" + strings.Repeat("1,", n-1) + "1]" }
	for text, want := range map[string]string{
		list(49_999):                              "",
		list(50_000):                              "more than 50000 values",
		`{"a":` + list(5000) + `}`:                "",
		`{"a":` + list(5001) + `}`:                `the list "a" has more than 5000 items`,
		`"\"` + list(60_000) + `"`:                "",
		`["\\",` + list(5001) + `]`:               "more than 5000 items",
		strings.Repeat("[", 100):                  "",
		strings.Repeat("[", 101):                  "100 levels",
		`}]:,"`:                                   "",
		`{"limits":{"cpu":"1e99"}}`:               "",
		`{"limits":{"cpu":"1e100"}}`:              `quantity in "cpu"`,
		`{"LIMIT\u017f":{"cpu":" 1e-0999 "}}`:     "quantity",
		`{"sizeLimit":1E+999}`:                    "quantity",
		`{"medium":"HugePages-1e999"}`:            "quantity",
		`{"labels":{"commit":"12e3456"}}`:         "",
		`{"` + strings.Repeat("k", 9000) + `":1}`: "key is longer",
		`[{"name":"` + strings.Repeat("n", 1<<20) + `","a":` + list(99) + `}]`: "long keys",
		`{"data":{"a":"` + strings.Repeat("v", 3<<20) + `"}}`:                  "",
	} {
		expect(t, text, Object.JSON([]byte(text)), want)
	}
}

func TestYAML(t *testing.T) {
	for text, want := range map[string]string{
		"a: &a {b: c}\nd: {<<: *a}":                    "",
		"a: &a [*a]":                                   "contains itself",
		"a: *password":                                 "unknown anchor",
		"a: !!binary dGV4dA==":                         "",
		"a: 1\nb: !!binary /wAB":                       "line 2: a !!binary value",
		"a: !<tag:yaml.org,2002:binary> |\n  /w\n  AB": "a !!binary value",
		"a: [" + strings.Repeat("1,", 100_000) + "]":   "use JSON",
	} {
		err := Object.YAML([]byte(text))
		expect(t, text, err, want)
		if err != nil && (strings.Contains(err.Error(), "password") || errors.Is(err, ErrBinary) != strings.Contains(want, "binary")) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestProtobuf(t *testing.T) {
	for want, spec := range map[string]corev1.PodSpec{
		"":                           {Containers: make([]corev1.Container, 100), Overhead: corev1.ResourceList{"cpu": resource.MustParse("1e3")}},
		`"containers" has more than`: {Containers: make([]corev1.Container, 5001)},
		`"supplementalGroups"`:       {SecurityContext: &corev1.PodSecurityContext{SupplementalGroups: make([]int64, 5001)}},
		`quantity in "cpu"`:          {Overhead: corev1.ResourceList{"cpu": resource.MustParse("1e999")}},
	} {
		message, err := (&corev1.Pod{Spec: spec}).Marshal()
		if err != nil {
			t.Fatal(err)
		}
		expect(t, want, Object.Protobuf(message, &corev1.Pod{}), want)
	}
}

func TestStream(t *testing.T) {
	stream := Limits{Bytes: 1000, Values: 10}.Stream(strings.NewReader(strings.Repeat("{} ", 1000) + `"` + strings.Repeat("x", 3000) + `"`))
	for range 1000 {
		expect(t, "{}", stream.Decode(new(any)), "")
	}
	expect(t, "a long string", stream.Decode(new(any)), "longer than 1000 bytes")
}

// A new version of the Kubernetes API can add a field with a quantity.
func TestEveryQuantityIsRecognized(t *testing.T) {
	seen := map[reflect.Type]bool{}
	var walk func(of reflect.Type, name string, names []string)
	walk = func(of reflect.Type, name string, names []string) {
		switch kind := of.Kind(); {
		case of == reflect.TypeFor[resource.Quantity]():
			if !slices.Contains(names, name) {
				t.Errorf("%s is not in %v", name, names)
			}
		case kind == reflect.Pointer || kind == reflect.Slice:
			walk(of.Elem(), name, names)
		case kind == reflect.Map:
			walk(of.Elem(), name, resourceLists)
		case kind == reflect.Struct && !seen[of]:
			seen[of] = true
			for f := range of.Fields() {
				name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				walk(f.Type, name, quantityFields)
			}
		}
	}
	for _, object := range []any{corev1.Pod{}, corev1.Node{}, appsv1.DaemonSet{}, batchv1.Job{}, metricsv1beta1.PodMetrics{}, metricsv1beta1.NodeMetrics{}} {
		walk(reflect.TypeOf(object), "", nil)
	}
}
