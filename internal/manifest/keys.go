package manifest

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"k8s.io/apimachinery/pkg/util/strategicpatch"
	kjson "sigs.k8s.io/json"
)

// Strategic merge patches identify list items by one field, the merge key. Port 53 for UDP and for TCP has the same key, as do two
// variables with the same name, and a merge would lose one item. prepareMerge therefore makes duplicate keys unique, and restoreMergeKeys
// restores them after the merge.

// keySeparator separates the JSON value of a merge key from the suffix that makes it unique. No valid name or path contains it.
const keySeparator = "\x00"

// secondaryKeys are the fields, with their defaults, that identify items together with the merge key, as in server-side apply.
var secondaryKeys = map[string]struct{ field, implied string }{
	"containerPort": {"protocol", "TCP"},
	"topologyKey":   {"whenUnsatisfiable", "DoNotSchedule"},
}

// prepareMerge prepares the documents of a three-way merge. implied is the result of impliedBy.
func prepareMerge(last, wanted, now, implied []byte, schema strategicpatch.LookupPatchMeta) (_, _, _ []byte, err error) {
	var documents [4]map[string]any
	for i, text := range [][]byte{last, wanted, now, implied} {
		if len(text) == 0 {
			text = []byte("{}")
		}
		if err := kjson.UnmarshalCaseSensitivePreserveInts(text, &documents[i]); err != nil {
			return nil, nil, nil, err
		}
		walkKeyedLists(documents[i], schema, makeKeysUnique)
		resolveAccountAlias(documents[i])
	}
	claimStringData(documents[0])
	removeDefaults(documents[2], documents[0], documents[3], schema)
	addEmptyCollections(documents[0], documents[1], schema)
	var texts [3][]byte
	for i := range texts {
		texts[i], err = json.Marshal(documents[i])
		if err != nil {
			return nil, nil, nil, err
		}
	}
	return texts[0], texts[1], texts[2], nil
}

// restoreMergeKeys restores the merge keys that mergeable has changed.
func restoreMergeKeys(document []byte, schema strategicpatch.LookupPatchMeta) ([]byte, error) {
	var content map[string]any
	if err := kjson.UnmarshalCaseSensitivePreserveInts(document, &content); err != nil {
		return nil, err
	}
	walkKeyedLists(content, schema, restoreKeys)
	return json.Marshal(content)
}

func makeKeysUnique(items []map[string]any, key string) {
	seen := map[string]int{}
	for _, item := range items {
		value, err := json.Marshal(item[key])
		if item[key] == nil || err != nil {
			continue
		}
		unique := string(value)
		if b, ok := secondaryKeys[key]; ok && item[b.field] != nil && item[b.field] != "" && item[b.field] != b.implied {
			unique += fmt.Sprint(keySeparator, item[b.field])
		}
		seen[unique]++
		if seen[unique] > 1 {
			unique += fmt.Sprint(keySeparator, seen[unique])
		}
		if unique != string(value) {
			item[key] = unique
		}
	}
}

func restoreKeys(items []map[string]any, key string) {
	for _, item := range items {
		unique, _ := item[key].(string)
		var value any
		if text, _, changed := strings.Cut(unique, keySeparator); changed && kjson.UnmarshalCaseSensitivePreserveInts([]byte(text), &value) == nil {
			item[key] = value
		}
	}
}

// walkKeyedLists calls f for every list of a document that is merged by a key.
func walkKeyedLists(document map[string]any, schema strategicpatch.LookupPatchMeta, f func(items []map[string]any, key string)) {
	for name, value := range document {
		switch value := value.(type) {
		case map[string]any:
			if below, _, err := schema.LookupPatchMetadataForStruct(name); err == nil { // else the document is a map, of labels for example
				walkKeyedLists(value, below, f)
			}
		case []any:
			if below, key := listMergeKey(schema, name); key != "" {
				items := mapsIn(value)
				for _, item := range items {
					walkKeyedLists(item, below, f)
				}
				f(items, key)
			}
		}
	}
}

// listMergeKey returns the schema of a list's items and the key that they are merged by, "" for a list that is replaced as a whole.
func listMergeKey(schema strategicpatch.LookupPatchMeta, name string) (items strategicpatch.LookupPatchMeta, key string) {
	items, meta, err := schema.LookupPatchMetadataForSlice(name)
	if err != nil {
		return nil, ""
	}
	return items, meta.GetPatchMergeKey()
}

func mapsIn(list []any) []map[string]any {
	var items []map[string]any
	for _, item := range list {
		if item, ok := item.(map[string]any); ok {
			items = append(items, item)
		}
	}
	return items
}

// addEmptyCollections adds an empty map or list to wanted for each that only last has. Otherwise the merge would remove the whole
// collection, including the entries of other managers.
func addEmptyCollections(last, wanted map[string]any, schema strategicpatch.LookupPatchMeta) {
	for name, was := range last {
		now, named := wanted[name]
		switch was := was.(type) {
		case map[string]any:
			below, _, err := schema.LookupPatchMetadataForStruct(name)
			if err != nil {
				continue
			}
			if now, ok := now.(map[string]any); ok {
				addEmptyCollections(was, now, below)
			} else if !named && below.Name() == reflect.Map.String() {
				wanted[name] = map[string]any{}
			}
		case []any:
			below, key := listMergeKey(schema, name)
			if key == "" {
				continue
			}
			if !named {
				wanted[name] = []any{}
			}
			list, _ := now.([]any)
			for _, item := range mapsIn(list) {
				for _, before := range mapsIn(was) {
					if before[key] == item[key] {
						addEmptyCollections(before, item, below)
					}
				}
			}
		}
	}
}
