package manifest

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kjson "sigs.k8s.io/json"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/spec/poddefaults"
)

// Decode decodes a manifest: one or more YAML or JSON documents of the kinds that picket stores. It rejects unknown and duplicate fields,
// fills in the namespace, and validates each object as new. The error is an Errors with all problems; the caller must not use any part of
// an invalid file. source is the file name for messages.
func Decode(source string, data []byte) (File, error) {
	p := parse(source, data)
	if !p.hasReachedLimit() {
		p.validate()
	}
	return p.file, p.errs.orNil()
}

// maxErrors limits the errors reported for one source, because each costs a search for its line number.
const maxErrors = 100

func (p *parser) hasReachedLimit() bool { return len(p.errs) > maxErrors || p.tooLarge }

// parser holds the state of decoding a manifest into a File.
type parser struct {
	source    string
	file      File
	errs      Errors
	locations []location // of file.Objects

	bytes, values int // see spend
	tooLarge      bool
}

// location is the position of an object in its source.
type location struct {
	doc  *document
	tree func() *tree
}

// header holds the fields common to all objects.
type header struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Metadata   struct {
		Name      string `json:"name"`
		Namespace string `json:"namespace"`
	} `json:"metadata"`
}

// parse decodes strictly, without validation.
func parse(source string, data []byte) *parser {
	p := &parser{source: source}
	docs, err := splitDocuments(source, data)
	if err != nil {
		p.errs = Errors{{Source: source, Text: err.Error()}}
		return p
	}
	for _, d := range docs {
		if p.hasReachedLimit() {
			break
		}
		if d.number > maxDocuments {
			p.addError(d, d.line, Ref{}, "", fmt.Sprintf("the file has more than %d documents: split it into several files", maxDocuments))
			break
		}
		p.parseDocument(d)
	}
	return p
}

func (p *parser) addError(d *document, line int, ref Ref, field, text string) {
	switch {
	case p.hasReachedLimit():
		return
	case len(p.errs) == maxErrors:
		d, line, ref, field, text = &document{}, 0, Ref{}, "", fmt.Sprintf("too many errors; only the first %d are shown", maxErrors)
	}
	p.errs = append(p.errs, Error{Source: p.source, Document: d.number, Line: line, Ref: ref, Field: field, Text: text})
}

// addDuplicateError reports a duplicate field or object.
func (p *parser) addDuplicateError(d *document, line int, ref Ref, field, text string) {
	p.addError(d, line, ref, field, text)
	if len(p.errs) <= maxErrors {
		p.errs[len(p.errs)-1].Twice = true
	}
}

func (p *parser) parseDocument(d *document) {
	if len(d.text) > maxDocument {
		p.addError(d, d.line, Ref{}, "", tooLarge("the document", len(d.text), maxDocument).Error())
		return
	}
	if text := findEncryption(d.text); text != "" {
		p.addError(d, d.line, Ref{}, "", text)
		p.errs[len(p.errs)-1].Altered = true // kubectl would store the ciphertext
		return
	}
	raw, duplicates := d.text, false
	if !d.isJSON {
		var err error
		raw, duplicates, err = d.toJSON()
		if err != nil {
			line, text := yamlLine(d, err), yamlText(err)
			if errors.Is(err, decodelimit.ErrBinary) {
				p.addError(d, line, Ref{}, "", text)
				p.errs[len(p.errs)-1].Altered = true
				return
			}
			if at, slip := Slip(d.text, line-d.start+1); slip != "" {
				line, text = d.start-1+at, slip
			}
			p.addError(d, line, Ref{}, "", text)
			return
		}
		if text := d.droppedContentError(); text != "" {
			p.addError(d, d.line, Ref{}, "", text)
			if len(p.errs) <= maxErrors {
				p.errs[len(p.errs)-1].Dropped = true
			}
			return
		}
	}
	if string(raw) == "null" || !p.chargeLimits(d, len(raw), 0) {
		return
	}
	if err := documentLimits.JSON(raw); err != nil {
		p.addError(d, d.line, Ref{}, "", err.Error())
		return
	}
	p.parseObject(location{d, d.lineTree}, raw, duplicates, "")
}

// documentLimits apply to a document, which may be a List. decodelimit.Object applies to each object in it.
var documentLimits = decodelimit.Limits{Bytes: maxDocument, Values: decodelimit.Collection.Values, Items: decodelimit.Collection.Items}

// chargeLimits adds to the file's totals and reports whether the file is still within its limits. Documents that are each within the
// document limits can together expand to gigabytes.
func (p *parser) chargeLimits(d *document, bytes, values int) bool {
	p.bytes, p.values = p.bytes+bytes, p.values+values
	if !p.tooLarge && (p.bytes > maxExpanded || p.values > decodelimit.Collection.Values) {
		p.addError(d, d.line, Ref{}, "", fmt.Sprintf("the file has more than %d values, or is larger than %d MiB with its aliases expanded: split it "+
			"into several files",
			decodelimit.Collection.Values, maxExpanded>>20))
		p.tooLarge = true
	}
	return !p.tooLarge
}

// toJSON converts as kubectl does, and reports whether there are duplicate keys, of which the last wins.
func (d *document) toJSON() (raw []byte, duplicates bool, err error) {
	if err := documentLimits.YAML(d.text); err != nil {
		return nil, false, err
	}
	raw, err = yaml.YAMLToJSONStrict(d.text)
	if err == nil {
		return raw, false, nil
	}
	if !strings.Contains(err.Error(), "already set in map") {
		return nil, false, err
	}
	raw, err = yaml.YAMLToJSON(d.text)
	return raw, true, err
}

// parseObject decodes one object, or the items of a List.
func (p *parser) parseObject(at location, raw []byte, duplicates bool, defaultKind string) {
	var h header
	if err := kjson.UnmarshalCaseSensitivePreserveInts(raw, &h); err != nil {
		p.addError(at.doc, at.tree().startLine(), Ref{}, "", headerText(raw, err))
		return
	}
	poddefaults.IfZero(&h.Kind, defaultKind)
	if h.Kind == "" && isComposeFile(raw) {
		p.addError(at.doc, at.tree().startLine(), Ref{}, "services", "this is a compose file, not a manifest. Deploy it with picket apply -f FILE, or "+
			"with Ansible's picket_compose_projects. For a manifest, run: picket create daemonset --from-compose FILE --dry-run=client -o yaml")
		p.errs[len(p.errs)-1].Altered = true // kubectl would only report the missing kind
		return
	}
	ref := Ref{Kind: h.Kind, Namespace: h.Metadata.Namespace, Name: h.Metadata.Name}
	for field, value := range map[string]string{"kind": h.Kind, "apiVersion": h.APIVersion} {
		if value == "" {
			p.addError(at.doc, at.tree().startLine(), ref, field, "Required value")
			return
		}
	}
	if itemKind, ok := listItemKind(h); ok {
		p.parseList(at, raw, duplicates, itemKind)
		return
	}
	skipped := Skipped{Document: at.doc.number, Line: at.doc.line, APIVersion: h.APIVersion, Kind: h.Kind, Name: h.Metadata.Name}
	if isForeignJob(h, raw) {
		p.file.Skipped = append(p.file.Skipped, skipped)
		return
	}
	k, known, err := lookupKind(h.APIVersion, h.Kind)
	if err != nil {
		p.addError(at.doc, at.tree().fieldLine("apiVersion"), ref, "apiVersion", err.Error())
		return
	}
	if known {
		p.decodeTyped(at, raw, k, ref, duplicates)
	} else if meant := suggestKind(h.APIVersion, h.Kind); meant != "" {
		p.addError(at.doc, at.tree().fieldLine("kind"), ref, "kind", notServed(h.Kind, meant))
	} else {
		p.file.Skipped = append(p.file.Skipped, skipped)
	}
}

// listItemKind recognises "List" and the typed lists of picket's kinds, whose items may omit their kind.
func listItemKind(h header) (itemKind string, ok bool) {
	if h.Kind == "List" {
		return "", true
	}
	name, isList := strings.CutSuffix(h.Kind, "List")
	if !isList {
		return "", false
	}
	k, ok := kindNamed(name)
	if !ok || h.APIVersion != k.gv.String() {
		return "", false
	}
	return k.name, true
}

func (p *parser) parseList(at location, raw []byte, duplicates bool, itemKind string) {
	var list metav1.List
	strictErrs, err := kjson.UnmarshalStrict(raw, &list)
	if err != nil {
		p.addError(at.doc, at.tree().startLine(), Ref{}, "", err.Error())
		return
	}
	p.addStrictErrors(at, Ref{Kind: "List"}, strictErrs)
	for i, item := range list.Items {
		tree := func() *tree { return at.tree().item(i) }
		body := item.Raw
		if itemKind != "" {
			body = withAPIVersion(body, list.APIVersion)
		}
		p.parseObject(location{at.doc, tree}, body, duplicates, itemKind)
	}
}

// withAPIVersion adds the apiVersion, which the items of a typed list may omit.
func withAPIVersion(raw []byte, apiVersion string) []byte {
	var m map[string]json.RawMessage
	if json.Unmarshal(raw, &m) != nil || m["apiVersion"] != nil {
		return raw
	}
	m["apiVersion"], _ = json.Marshal(apiVersion)
	filled, err := json.Marshal(m)
	if err != nil {
		return raw
	}
	return filled
}

// decodeTyped decodes an object of a kind that picket stores.
func (p *parser) decodeTyped(at location, raw []byte, k kind, ref Ref, duplicates bool) {
	if k.namespaced && ref.Namespace == "" {
		ref.Namespace = corev1.NamespaceDefault
	}
	if !k.namespaced {
		ref.Namespace = ""
	}
	values, err := decodelimit.Object.CountJSON(raw)
	if err != nil {
		p.addError(at.doc, at.tree().startLine(), ref, "", err.Error())
		return
	}
	if !p.chargeLimits(at.doc, 0, values) {
		return
	}
	before := len(p.errs)
	if duplicates {
		for _, dup := range at.tree().findDuplicateKeys() {
			p.addDuplicateError(at.doc, dup.line, ref, dup.path, fmt.Sprintf("duplicate field, first defined in line %d", dup.first))
		}
	}
	obj := k.new()
	strictErrs, err := kjson.UnmarshalStrict(raw, obj)
	if err != nil {
		p.addTypeErrors(at, ref, raw, obj, err)
		return
	}
	p.addStrictErrors(at, ref, strictErrs)
	obj.GetObjectKind().SetGroupVersionKind(k.gv.WithKind(k.name))
	if len(p.errs) > before {
		return
	}
	if k.namespaced || k.gv.Group == rbacv1.GroupName { // many published ClusterRoles have a namespace, which kubectl drops
		obj.SetNamespace(ref.Namespace)
	}
	if err := setLastApplied(obj, raw); err != nil {
		p.addError(at.doc, at.tree().startLine(), ref, "", err.Error())
		return
	}
	p.file.Objects = append(p.file.Objects, obj)
	p.locations = append(p.locations, at)
}

// addStrictErrors reports unknown and duplicate fields.
func (p *parser) addStrictErrors(at location, ref Ref, errs []error) {
	for _, err := range errs {
		path, text := "", err.Error()
		if fieldErr, ok := errors.AsType[kjson.FieldError](err); ok {
			path = fieldErr.FieldPath()
			text = strings.TrimSuffix(text, " "+strconv.Quote(path))
		}
		fail := p.addError
		if text == "duplicate field" {
			fail = p.addDuplicateError
		}
		fail(at.doc, at.tree().fieldLine(path), ref, path, text)
	}
}

// addTypeErrors reports all values of a wrong type, with their full path.
func (p *parser) addTypeErrors(at location, ref Ref, raw []byte, obj Object, err error) {
	found := findTypeErrors(raw, obj)
	for _, e := range found {
		p.addError(at.doc, at.tree().fieldLine(e.field), ref, e.field, e.text)
	}
	if len(found) == 0 {
		p.addError(at.doc, at.tree().startLine(), ref, "", err.Error())
	}
}

// validate validates the decoded objects and collects the warnings.
func (p *parser) validate() {
	seen := map[Ref]int{}
	for i, obj := range p.file.Objects {
		at, ref := p.locations[i], RefOf(obj)
		generatesName := ref.Kind == KindJob && ref.Name == "" && obj.GetGenerateName() != "" // for picket create
		if first, ok := seen[ref]; ok && !generatesName {
			p.addDuplicateError(at.doc, at.tree().startLine(), ref, "", fmt.Sprintf("is also defined in document %d of this file; remove one of the definitions", first))
			continue
		}
		seen[ref] = at.doc.number
		defaulted := obj.DeepCopyObject().(Object)
		if generatesName {
			defaulted.SetName(obj.GetGenerateName()[:min(len(obj.GetGenerateName()), content.LabelValueMaxLength-1)] + "x")
		}
		Default(defaulted)
		for _, e := range Validate(defaulted, nil) {
			line, text := at.tree().locate(e.Field, e.ErrorBody())
			if e.Origin == originCost { // only the write knows the stored object
				text += ". A fleet refuses them, unless an earlier release has stored overrides that merge as many"
				p.file.Warnings = append(p.file.Warnings, Warning{Ref: ref, Field: e.Field, Line: line, Text: text})
				continue
			}
			p.addError(at.doc, line, ref, e.Field, text)
		}
		for _, w := range addDroppedWarnings(slices.Concat(Warnings(obj), Doubts(obj), keyDoubts(obj, p.file.Objects)), obj) {
			w.Line, w.Text = at.tree().locate(w.Field, w.Text)
			p.file.Warnings = append(p.file.Warnings, w)
		}
	}
}

// headerText explains why a document is not an object.
func headerText(raw []byte, err error) string {
	if found := findTypeErrors(raw, &header{}); len(found) > 0 && found[0].field != "" {
		return found[0].field + ": " + found[0].text
	} else if len(found) > 0 {
		return "the document is not an object with apiVersion and kind: " + found[0].text
	}
	return err.Error()
}

var yamlLineNumber = regexp.MustCompile(`\bline (\d+): `)

// yamlLine converts the line in a YAML parser's error, which is counted in the document, to the line in the file.
func yamlLine(d *document, err error) int {
	if m := yamlLineNumber.FindStringSubmatch(err.Error()); m != nil {
		if n, convErr := strconv.Atoi(m[1]); convErr == nil {
			return d.start - 1 + n
		}
	}
	return d.line
}

// yamlQuotes matches document text quoted in a YAML error. The text may be an unquoted password, such as *secret or {{secret}}.
var yamlQuotes = regexp.MustCompile("(?s) '[^']*' (?:referenced|value contains itself)|: map\\[.*|, key: .*| `.*`")

func yamlText(err error) string {
	text := strings.TrimPrefix(err.Error(), "error converting YAML to JSON: ")
	return yamlQuotes.ReplaceAllString(yamlLineNumber.ReplaceAllString(text, ""), "")
}
