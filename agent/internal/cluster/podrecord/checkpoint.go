package podrecord

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"
	"unique"

	"github.com/fingerpost/fingerpost/nodecache"
)

// podsFormat is the header of a checkpoint's pods section. It is followed by the templates, the locations, and the
// pods, which reference both by index. The previous format is a subset, without raw tunnels and identity ports.
const podsFormat, previousPodsFormat = "pods 9\n", "pods 8\n"

// HasOtherFormat reports whether a pods section names another format than [Encode] writes. Earlier formats lack settings.
func HasOtherFormat(data []byte) bool {
	return bytes.HasPrefix(data, []byte("pods ")) && !bytes.HasPrefix(data, []byte(podsFormat))
}

// Encode returns the pods section of a checkpoint. It holds only the pods' own fields, not settings from their
// namespaces or Services.
func Encode(records []*Pod) []byte {
	var keys, locations, pods []byte
	var owner *template
	owners := 0
	numbers := map[unique.Handle[location]]uint64{}
	for _, r := range GroupByOwner(records) {
		if r.template != owner {
			owner = r.template
			keys = appendText(keys, owner.key)
			owners++
		}
		number, known := numbers[r.location]
		if !known {
			number = uint64(len(numbers))
			numbers[r.location] = number
			at := r.location.Value()
			for _, s := range [...]string{at.node, at.Zone, at.Region, at.peer} {
				locations = appendText(locations, s)
			}
		}
		pods = binary.AppendUvarint(binary.AppendUvarint(pods, uint64(owners-1)), number)
		pods = appendText(appendText(pods, r.UID), r.Name)
		pods = binary.AppendVarint(pods, r.Created.Unix())
		pods = appendText(append(pods, byte(r.State)), r.Reason)
		pods = appendBool(appendBool(pods, r.HostNetwork), r.NodeNotReady)
		pods = appendText(pods, string(r.Addr.AsSlice()))
		pods = binary.AppendUvarint(pods, uint64(len(r.More)))
		for _, addr := range r.More {
			pods = appendText(pods, string(addr.AsSlice()))
		}
	}
	out := make([]byte, 0, len(podsFormat)+3*binary.MaxVarintLen64+len(keys)+len(locations)+len(pods))
	out = binary.AppendUvarint(append(out, podsFormat...), uint64(owners))
	out = binary.AppendUvarint(append(out, keys...), uint64(len(numbers)))
	out = binary.AppendUvarint(append(out, locations...), uint64(len(records)))
	return append(out, pods...)
}

// GroupByOwner returns the records with each owner's pods adjacent. The directory loads such a list twice as fast.
func GroupByOwner(records []*Pod) []*Pod {
	var owners []*template
	pods := map[*template][]*Pod{}
	for _, r := range records {
		if pods[r.template] == nil {
			owners = append(owners, r.template)
		}
		pods[r.template] = append(pods[r.template], r)
	}
	grouped := make([]*Pod, 0, len(records))
	for _, t := range owners {
		grouped = append(grouped, pods[t]...)
	}
	return grouped
}

// errSection is returned for any data that [Encode] did not produce.
var errSection = errors.New("invalid pod list")

// Decode returns the records of a pods section. It fails if a pod has an invalid controller, because only the pod itself
// shows which policies apply without that controller.
func Decode(data []byte) ([]*Pod, error) {
	rest, ok := strings.CutPrefix(stringOf(data), podsFormat)
	if !ok {
		rest, ok = strings.CutPrefix(rest, previousPodsFormat)
	}
	if !ok {
		return nil, errSection
	}
	r := reader{rest: rest}
	owners := make([]*template, r.count())
	isInvalid := make([]bool, len(owners))
	for i := range owners {
		if owners[i] = templates.get([]byte(r.text())); owners[i] == nil {
			return nil, fmt.Errorf("%w: owner %d", errSection, i)
		}
		isInvalid[i] = owners[i].hasInvalidOwner()
	}
	locations := make([]unique.Handle[location], r.count())
	for i := range locations {
		locations[i] = unique.Make(location{r.text(), Topology{r.text(), r.text()}, r.text()})
	}
	records := make([]*Pod, r.count())
	reasons := map[string]string{} // interns the strings
	for i := range records {
		owner, at := r.uvarint(), r.uvarint()
		uid, name := r.text(), r.text()
		if owner >= uint64(len(owners)) || at >= uint64(len(locations)) || uid == "" || name == "" || owners[owner].Namespace == "" {
			return nil, fmt.Errorf("%w: pod %d has no owner", errSection, i)
		}
		t := owners[owner]
		if isInvalid[owner] && !t.isOwnedBy(name, uid) {
			return nil, fmt.Errorf("%w: pod %d has an invalid controller", errSection, i)
		}
		p := newPod(t, locations[at], uid, name)
		p.Created = time.Unix(r.varint(), 0).UTC()
		p.State = nodecache.PodState(r.byte())
		reason := r.text()
		if _, known := reasons[reason]; !known {
			reason = strings.Clone(reason)
			reasons[reason] = reason
		}
		p.Reason = reasons[reason]
		p.HostNetwork, p.NodeNotReady = r.bool(), r.bool()
		p.Addr = r.addr()
		for range r.count() {
			addr := r.addr()
			if !addr.IsValid() {
				return nil, fmt.Errorf("%w: pod %d has an invalid address", errSection, i)
			}
			p.More = append(p.More, addr)
		}
		if p.State > nodecache.Draining || p.State != nodecache.Absent && !p.Addr.IsValid() {
			return nil, fmt.Errorf("%w: pod %d has an invalid state", errSection, i)
		}
		records[i] = p
	}
	if r.failed || r.rest != "" {
		return nil, errSection
	}
	return records, nil
}
