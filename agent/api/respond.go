package api

import (
	"bufio"
	"encoding/json"
	"fmt"
	"iter"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/api/internal/table"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/spec/rbac"
)

// responseFormat is the representation that a client requests: whole objects, a Table, or metadata only.
type responseFormat struct {
	yaml    bool   // whole objects as YAML, everything else is JSON
	as      string // "", "Table", "PartialObjectMetadata"
	version string // of meta.k8s.io
	include metav1.IncludeObjectPolicy
}

// negotiateFormat returns the first supported representation of the Accept header; clients list their preferred one first.
func negotiateFormat(accept string, query url.Values) (responseFormat, error) {
	f := responseFormat{version: "v1", include: metav1.IncludeObjectPolicy(query.Get("includeObject"))}
	switch f.include {
	case "", metav1.IncludeNone, metav1.IncludeMetadata, metav1.IncludeObject:
	default:
		return f, apierrors.NewBadRequest(fmt.Sprintf("includeObject: Invalid value: %q: must be 'Metadata', 'Object', 'None', or empty", f.include))
	}
	if accept == "" {
		return f, nil
	}
	for clause := range strings.SplitSeq(accept, ",") {
		media, params, err := mime.ParseMediaType(clause)
		if err != nil {
			continue
		}
		switch media {
		case response.MediaJSON, "application/*", "*/*":
		case mediaYAML:
			f.yaml = true
			return f, nil
		default:
			continue
		}
		switch as := strings.TrimSuffix(params["as"], "List"); {
		case as == "":
			return f, nil
		case params["g"] != metav1.GroupName, params["v"] != "v1" && params["v"] != "v1beta1", as != "Table" && as != "PartialObjectMetadata":
			continue
		default:
			f.as, f.version = as, params["v"]
			return f, nil
		}
	}
	return f, response.ErrNotAcceptable()
}

// apiVersion returns the apiVersion of a Table or PartialObjectMetadata.
func (f responseFormat) apiVersion() string { return metav1.GroupName + "/" + f.version }

// render returns one object in the requested representation.
func (f responseFormat) render(c *call, obj cache.Object, columns bool) runtime.Object {
	obj = c.view(obj)
	switch f.as {
	case "Table":
		t := &metav1.Table{
			TypeMeta: metav1.TypeMeta{APIVersion: f.apiVersion(), Kind: "Table"}, ListMeta: metav1.ListMeta{ResourceVersion: obj.GetResourceVersion()},
			Rows: []metav1.TableRow{c.resource.Table.Row(obj, f.include, time.Now())},
		}
		if columns {
			t.ColumnDefinitions = c.resource.Table.Columns
		}
		return t
	case "PartialObjectMetadata":
		m := table.PartialMetadata(obj)
		m.APIVersion = f.apiVersion()
		return m
	default:
		return c.resource.toServedVersion(obj)
	}
}

// writeList sends a list in the requested representation. It encodes the items one by one, so that a long list is never in memory twice.
func (c *call) writeList(w http.ResponseWriter, meta metav1.ListMeta, objects iter.Seq[cache.Object]) error {
	head := struct {
		Kind       string                         `json:"kind"`
		APIVersion string                         `json:"apiVersion"`
		Metadata   metav1.ListMeta                `json:"metadata"`
		Columns    []metav1.TableColumnDefinition `json:"columnDefinitions,omitempty"`
	}{c.resource.Kind + "List", c.resource.GroupVersion.String(), meta, nil}
	if c.format.yaml {
		return c.writeYAMLList(w, head, objects)
	}
	items := "items"
	out := bufio.NewWriterSize(w, listBuffer)
	write := c.itemWriter(out)
	switch c.format.as {
	case "Table":
		head.Kind, head.APIVersion, head.Columns, items = "Table", c.format.apiVersion(), c.resource.Table.Columns, "rows"
	case "PartialObjectMetadata":
		head.Kind, head.APIVersion = "PartialObjectMetadataList", c.format.apiVersion()
	}
	encoded, err := json.Marshal(head)
	if err != nil {
		return err
	}
	response.Start(w, http.StatusOK, response.MediaJSON)
	_, _ = fmt.Fprintf(out, `%s,"%s":[`, encoded[:len(encoded)-1], items)
	first := true
	for obj := range objects {
		if !first {
			_ = out.WriteByte(',')
		}
		first = false
		if err := write(obj); err != nil {
			panic(http.ErrAbortHandler) // aborts the connection: a partial list must not look complete
		}
	}
	_, _ = out.WriteString("]}\n")
	_ = out.Flush() // the client is gone when this fails
	return nil
}

func listMeta(version uint64) metav1.ListMeta {
	return metav1.ListMeta{ResourceVersion: cache.FormatVersion(version)}
}

// itemWriter returns a function that writes one item of a list.
func (c *call) itemWriter(out *bufio.Writer) func(cache.Object) error {
	encoder, now, rows := json.NewEncoder(out), time.Now(), rowEncoder{}
	switch {
	case c.format.as != "Table":
		return func(obj cache.Object) error { return encoder.Encode(c.format.render(c, obj, false)) }
	case c.format.include == metav1.IncludeNone, c.format.include == metav1.IncludeObject:
		return func(obj cache.Object) error {
			return encoder.Encode(c.resource.Table.Row(c.view(obj), c.format.include, now))
		}
	}
	return func(obj cache.Object) error {
		obj = c.view(obj)
		row, err := rows.encode(c.resource.Table.SafeCells(obj, now), obj)
		if err == nil {
			_, err = out.Write(row)
		}
		return err
	}
}

// listBuffer holds about twenty objects, so that a list is sent in chunks.
const listBuffer = 64 << 10

// writeObject sends one object in the requested representation.
func (c *call) writeObject(w http.ResponseWriter, code int, obj cache.Object) error {
	if c.format.yaml {
		return writeYAML(w, code, c.format.render(c, obj, true))
	}
	response.JSON(w, code, c.format.render(c, obj, true))
	return nil
}

// successStatus returns the response to a change that leaves no object to send.
func successStatus(code int32, message string, details *metav1.StatusDetails) metav1.Status {
	return metav1.Status{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}, Status: metav1.StatusSuccess, Code: code, Message: message, Details: details,
	}
}

// revealsSecretData reports whether the response includes the data of Secrets: the caller requests whole objects, and is an admin or a
// service account, which is authorized for each Secret.
func (c *call) revealsSecretData() bool {
	return (c.user.role >= admin || c.user.account != nil) && (c.format.as == "" || (c.format.as == "Table" && c.format.include == metav1.IncludeObject))
}

// view returns an object as the caller sees it.
func (c *call) view(obj cache.Object) cache.Object {
	if c.user.account == nil {
		return c.redact(obj)
	}
	switch o := obj.(type) {
	case *corev1.Node:
		return withKubeletPort(o)
	case *corev1.Pod:
		if containertext.IsInStatus(&o.Status) && !c.mayReadLog(o.Namespace, o.Name) {
			return containertext.PodWithout(o)
		}
	case *corev1.Event:
		if containertext.IsIn(o.Message) && !c.mayReadLog(o.InvolvedObject.Namespace, o.InvolvedObject.Name) {
			shown := *o
			shown.Message = containertext.Omit(o.Message)
			return &shown
		}
	}
	return c.redact(obj)
}

// mayReadLog reports whether RBAC grants a service account the log of a pod. Every user's role does.
func (c *call) mayReadLog(namespace, pod string) bool {
	return c.accounts.grantsAny(c.user, []rbac.Request{{Verb: verbGet, Resource: "pods/log", Namespace: namespace, Name: pod}})
}

// redact removes the data of a Secret unless revealsSecretData. It also removes the last-applied annotation, which repeats the data.
func (c *call) redact(obj cache.Object) cache.Object {
	secret, ok := obj.(*corev1.Secret)
	if !ok || c.revealsSecretData() {
		return obj
	}
	hidden := secret.DeepCopy()
	for key := range hidden.Data {
		hidden.Data[key] = []byte{}
	}
	hidden.StringData = nil
	delete(hidden.Annotations, corev1.LastAppliedConfigAnnotation)
	return hidden
}

func writeYAML(w http.ResponseWriter, code int, v any) error {
	text, err := yaml.Marshal(v)
	if err != nil {
		return err
	}
	response.Start(w, code, mediaYAML)
	_, _ = w.Write(text) // the client is gone when this fails
	return nil
}

// writeYAMLList encodes the items one by one, as writeList does.
func (c *call) writeYAMLList(w http.ResponseWriter, head any, items iter.Seq[cache.Object]) error {
	text, err := yaml.Marshal(head)
	if err != nil {
		return err
	}
	response.Start(w, http.StatusOK, mediaYAML)
	out := bufio.NewWriterSize(w, listBuffer)
	_, _ = out.Write(text)
	separator := "items:\n"
	for obj := range items {
		text, err := yaml.Marshal([]any{c.format.render(c, obj, false)})
		if err == nil {
			_, err = out.WriteString(separator + string(text))
		}
		if err != nil {
			panic(http.ErrAbortHandler) // as in writeList
		}
		separator = ""
	}
	if separator != "" {
		_, _ = out.WriteString("items: []\n")
	}
	_ = out.Flush() // the client is gone when this fails
	return nil
}
