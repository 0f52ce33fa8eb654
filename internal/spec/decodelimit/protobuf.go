package decodelimit

import (
	"errors"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

var errProtobuf = errors.New("the protobuf message is malformed")

// Protobuf checks a message that is to be decoded into a Kubernetes type. The encoding alone does not distinguish messages from strings.
func (l Limits) Protobuf(message []byte, into any) error {
	m := meter{Limits: l}
	m.scanProtobuf(message, reflect.TypeOf(into))
	return m.err
}

// scanProtobuf measures the encoding of one value of type t.
func (m *meter) scanProtobuf(data []byte, t reflect.Type) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t == reflect.TypeFor[resource.Quantity]():
		m.eachField(data, func(_ protowire.Number, text []byte) { m.countValue(); m.checkQuantity(text) })
	case t == reflect.TypeFor[metav1.FieldsV1]():
		m.eachField(data, func(_ protowire.Number, text []byte) { m.scanJSON(text) })
	case t.Kind() == reflect.Struct:
		m.scanMessage(data, fieldsOf(t))
	case t.Kind() == reflect.Map: // one entry
		m.beginContainer(false)
		m.values-- // only its value counts, as in JSON
		m.scanMapEntry(data, t.Elem())
		m.endContainer()
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.String: // wrapped in a message, as the value of a map
		m.eachField(data, func(protowire.Number, []byte) { m.countValue() })
	default:
		m.countScalar(len(data), func() []byte { return data })
	}
}

func (m *meter) scanMapEntry(data []byte, value reflect.Type) {
	before := m.values
	var values [][]byte // the key can follow its value
	m.eachField(data, func(number protowire.Number, data []byte) {
		switch {
		case data == nil || (number != 1 && len(values) > 0): // the decoder would read a number as a length
			m.fail(errProtobuf)
		case number == 1:
			m.setKey(data)
		default:
			values = append(values, data)
		}
	})
	for _, data := range values {
		m.scanProtobuf(data, value)
	}
	if m.values == before {
		m.countValue()
	}
}

func (m *meter) scanMessage(data []byte, fields map[protowire.Number]messageField) {
	m.beginContainer(false)
	defer m.endContainer()
	items := map[protowire.Number]int{}
	m.eachField(data, func(number protowire.Number, data []byte) {
		f, known := fields[number]
		if !known || (data == nil && !f.isList) { // Go clients also send numbers that are zero
			return
		}
		m.setKey(f.name)
		if !f.isList {
			m.scanProtobuf(data, f.valueType)
			return
		}
		count := 1
		if kind := f.valueType.Kind(); kind == reflect.Int32 || kind == reflect.Int64 {
			count = max(1, len(data)) // packed
		}
		m.open = append(m.open, container{isList: true, items: items[number] + count - 1})
		m.scanProtobuf(data, f.valueType)
		m.open = m.open[:len(m.open)-1]
		items[number] += count
	})
}

// eachField calls f with every field of a message. data is nil for a number.
func (m *meter) eachField(message []byte, f func(number protowire.Number, data []byte)) {
	for len(message) > 0 && m.err == nil {
		number, kind, tag := protowire.ConsumeTag(message)
		if tag < 0 || kind == protowire.StartGroupType {
			m.fail(errProtobuf)
			return
		}
		size := protowire.ConsumeFieldValue(number, kind, message[tag:])
		if size < 0 {
			m.fail(errProtobuf)
			return
		}
		var data []byte
		if kind == protowire.BytesType {
			data, _ = protowire.ConsumeBytes(message[tag:])
		}
		f(number, data)
		message = message[tag+size:]
	}
}

// messageField is a field of a message.
type messageField struct {
	name      []byte       // in JSON
	valueType reflect.Type // of an item, for a list
	isList    bool
}

var fieldsByType sync.Map

func fieldsOf(t reflect.Type) map[protowire.Number]messageField {
	if known, ok := fieldsByType.Load(t); ok {
		return known.(map[protowire.Number]messageField)
	}
	fields := map[protowire.Number]messageField{}
	for f := range t.Fields() {
		_, options, _ := strings.Cut(f.Tag.Get("protobuf"), ",") // "bytes,2,rep,name=containers"
		digits, _, _ := strings.Cut(options, ",")
		number, err := strconv.Atoi(digits)
		if err != nil {
			continue
		}
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		found := messageField{name: []byte(name), valueType: f.Type}
		if f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() != reflect.Uint8 {
			found.valueType, found.isList = f.Type.Elem(), true
		}
		fields[protowire.Number(number)] = found
	}
	fieldsByType.Store(t, fields)
	return fields
}
