package podrecord

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	kjson "k8s.io/apimachinery/pkg/util/json"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/authz"
)

// Decoded is the type that client-go receives for protobuf pods and for custom resources. It holds the object's cached
// form, and the metadata that a reflector needs.
type Decoded struct {
	metav1.TypeMeta
	metav1.ObjectMeta // namespace, name, UID, resourceVersion, and the annotation of a bookmark
	Object            Object
}

// DecodedList is a list of objects.
type DecodedList struct {
	metav1.TypeMeta
	metav1.ListMeta
	Items []*Decoded
}

func newDecoded(o Object, version, initialEventsEnd string) *Decoded {
	key := o.Key()
	d := &Decoded{Object: o, ObjectMeta: metav1.ObjectMeta{
		Namespace: key.Namespace, Name: key.Name, UID: types.UID(o.ObjectUID()), ResourceVersion: version,
	}}
	if initialEventsEnd != "" {
		d.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: initialEventsEnd}
	}
	return d
}

// DeepCopyObject implements [runtime.Object]. The cached object is immutable, so it is shared.
func (d *Decoded) DeepCopyObject() runtime.Object {
	c := *d
	d.DeepCopyInto(&c.ObjectMeta)
	return &c
}

// DeepCopyObject implements [runtime.Object].
func (l *DecodedList) DeepCopyObject() runtime.Object {
	c := &DecodedList{TypeMeta: l.TypeMeta, ListMeta: *l.DeepCopy()}
	for _, d := range l.Items {
		c.Items = append(c.Items, d.DeepCopyObject().(*Decoded))
	}
	return c
}

// GetListMeta implements [metav1.ListMetaAccessor].
func (l *DecodedList) GetListMeta() metav1.ListInterface { return &l.ListMeta }

// Codecs decodes protobuf pods and custom resources as [*Decoded], and their lists as [*DecodedList]. It delegates
// everything else to the embedded serializer. [Reduce] accepts the results of both.
type Codecs struct{ runtime.NegotiatedSerializer }

// SupportedMediaTypes implements [runtime.NegotiatedSerializer].
func (c Codecs) SupportedMediaTypes() []runtime.SerializerInfo {
	infos := slices.Clone(c.NegotiatedSerializer.SupportedMediaTypes())
	for i := range infos {
		info := &infos[i]
		if info.MediaType != runtime.ContentTypeProtobuf {
			info.Serializer = jsonSerializer{info.Serializer}
			continue
		}
		info.Serializer = protobufSerializer{info.Serializer}
	}
	return infos
}

type jsonSerializer struct{ runtime.Serializer }

func (s jsonSerializer) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	o, kind, err := s.Serializer.Decode(data, defaults, into)
	if into == nil && runtime.IsNotRegisteredError(err) && (kind.Group == gateway.Group || kind.Group == authz.Group) {
		o, err = decodeCustom(kind.Kind, data)
	}
	return o, kind, err
}

// decodeCustom decodes a custom resource or a list of them. An invalid spec is not an error, so that one bad object
// does not fail the whole list.
func decodeCustom(kind string, data []byte) (runtime.Object, error) {
	kind, isList := strings.CutSuffix(kind, "List")
	if !isList {
		return decodeCustomObject(kind, data)
	}
	var list struct {
		Metadata metav1.ListMeta   `json:"metadata"`
		Items    []json.RawMessage `json:"items"`
	}
	if err := kjson.Unmarshal(data, &list); err != nil {
		return nil, err
	}
	l := &DecodedList{ListMeta: list.Metadata}
	for _, item := range list.Items {
		d, err := decodeCustomObject(kind, item)
		if err != nil {
			return nil, err
		}
		l.Items = append(l.Items, d)
	}
	return l, nil
}

func decodeCustomObject(kind string, data []byte) (*Decoded, error) {
	if kind == authz.Kind {
		p, err := authz.Decode(data)
		if err != nil {
			return nil, err
		}
		return newDecoded(&Kept{p.Key(), string(p.UID), p}, p.ResourceVersion, p.Annotations[metav1.InitialEventsAnnotationKey]), nil
	}
	o, err := gateway.Decode(kind, data)
	if err != nil {
		return nil, err
	}
	return newDecoded(&Kept{o.Name, o.UID, o}, o.Version, o.Annotations[metav1.InitialEventsAnnotationKey]), nil
}

// protobufMagic precedes every object in protobuf. A runtime.Unknown follows.
var protobufMagic = []byte("k8s\x00")

type protobufSerializer struct{ runtime.Serializer }

func (s protobufSerializer) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if into == nil {
		if o, kind, err := decodePods(data); o != nil || err != nil {
			return o, kind, err
		}
	}
	return s.Serializer.Decode(data, defaults, into)
}

// decodePods decodes a v1 Pod or PodList. It returns nil for other kinds, and for invalid envelopes, which the standard
// decoder then reports.
func decodePods(data []byte) (runtime.Object, *schema.GroupVersionKind, error) {
	data, ok := bytes.CutPrefix(data, protobufMagic)
	if !ok {
		return nil, nil, nil
	}
	var version, kind, encoding string
	var raw []byte
	var err error
	for m := (message{rest: data, err: &err}); m.next(); {
		switch m.field {
		case 1<<3 | delimited:
			version, kind = m.message().pair()
		case 2<<3 | delimited:
			raw = m.value
		case 3<<3 | delimited:
			encoding = m.text()
		}
	}
	if err != nil || version != "v1" || encoding != "" || kind != "Pod" && kind != "PodList" {
		return nil, nil, nil
	}
	gvk := corev1.SchemeGroupVersion.WithKind(strings.Clone(kind))
	var o runtime.Object
	if kind == "Pod" {
		o, err = decodePod(raw)
	} else {
		o, err = decodePodList(raw)
	}
	if err != nil {
		return nil, &gvk, err
	}
	return o, &gvk, nil
}

// decodePodList decodes a PodList message. The result does not alias b.
func decodePodList(b []byte) (*DecodedList, error) {
	l := &DecodedList{}
	var err error
	for m := (message{rest: b, err: &err}); m.next(); {
		switch m.field {
		case 1<<3 | delimited:
			err = l.ListMeta.Unmarshal(m.value)
		case 2<<3 | delimited:
			var d *Decoded
			d, err = decodePod(m.value)
			l.Items = append(l.Items, d)
		}
	}
	return l, err
}
