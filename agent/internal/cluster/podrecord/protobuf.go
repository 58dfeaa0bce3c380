package podrecord

import (
	"slices"
	"time"
	"unsafe"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
)

// A pod is several kilobytes, but few of its fields are needed. This file reads those directly from the wire format and
// skips the rest, including fields with an unexpected wire type. Field numbers come from generated.proto in
// k8s.io/api/core/v1 and k8s.io/apimachinery/pkg/apis/meta/v1.

const (
	varint    = uint64(protowire.VarintType)
	delimited = uint64(protowire.BytesType) // a string or a message
)

// message is a cursor over a protobuf message. It holds the field that next read last.
type message struct {
	rest []byte
	err  *error // the first error, shared with the enclosing messages

	field  uint64 // number<<3 | wire type
	number uint64 // the value of a varint
	value  []byte // the value of a string or a message
}

// next reads a field. It returns false after the last one and after an error.
func (m *message) next() bool {
	if len(m.rest) == 0 || *m.err != nil {
		return false
	}
	number, typ, n := protowire.ConsumeTag(m.rest)
	if n >= 0 {
		m.field = uint64(number)<<3 | uint64(typ)
		m.rest = m.rest[n:]
		switch typ {
		case protowire.VarintType:
			m.number, n = protowire.ConsumeVarint(m.rest)
		case protowire.BytesType:
			m.value, n = protowire.ConsumeBytes(m.rest)
		default:
			n = protowire.ConsumeFieldValue(number, typ, m.rest)
		}
	}
	if n < 0 {
		*m.err = protowire.ParseError(n)
		return false
	}
	m.rest = m.rest[n:]
	return true
}

// text returns the value as a string that aliases the message buffer.
func (m *message) text() string { return stringOf(m.value) }

// message returns the value as a message.
func (m *message) message() message { return message{rest: m.value, err: m.err} }

func stringOf(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// pair reads string fields 1 and 2, as in a map entry.
func (m message) pair() (first, second string) {
	for m.next() {
		switch m.field {
		case 1<<3 | delimited:
			first = m.text()
		case 2<<3 | delimited:
			second = m.text()
		}
	}
	return first, second
}

// time reads a timestamp. Like the Kubernetes decoder, it drops fractions of a second.
func (m message) time() time.Time {
	if len(m.rest) == 0 {
		return time.Time{}
	}
	var seconds int64
	for m.next() {
		if m.field == 1<<3|varint {
			seconds = int64(m.number)
		}
	}
	return time.Unix(seconds, 0).UTC()
}

func (f *podFields) readPod(m message) {
	for m.next() {
		switch m.field {
		case 1<<3 | delimited:
			f.readMetadata(m.message())
		case 2<<3 | delimited:
			f.readSpec(m.message())
		case 3<<3 | delimited:
			f.readStatus(m.message())
		}
	}
}

func (f *podFields) readMetadata(m message) {
	for m.next() {
		switch m.field {
		case 1<<3 | delimited:
			f.name = m.text()
		case 2<<3 | delimited:
			f.generateName = m.text()
		case 3<<3 | delimited:
			f.namespace = m.text()
		case 5<<3 | delimited:
			f.uid = m.text()
		case 6<<3 | delimited:
			f.version = m.text()
		case 8<<3 | delimited:
			f.created = m.message().time()
		case 9<<3 | delimited:
			f.deleted = true
		case 11<<3 | delimited:
			f.setLabel(m.message().pair())
		case 12<<3 | delimited:
			f.setAnnotation(m.message().pair())
		case 13<<3 | delimited:
			f.readOwner(m.message())
		}
	}
}

// readOwner reads an owner reference. The first controller reference wins.
func (f *podFields) readOwner(m message) {
	var owner struct{ kind, name, uid string }
	isController := false
	for m.next() {
		switch m.field {
		case 1<<3 | delimited:
			owner.kind = m.text()
		case 3<<3 | delimited:
			owner.name = m.text()
		case 4<<3 | delimited:
			owner.uid = m.text()
		case 6<<3 | varint:
			isController = m.number != 0
		}
	}
	if isController && !f.hasController {
		f.hasController, f.controller = true, owner
	}
}

func (f *podFields) readSpec(m message) {
	for m.next() {
		switch m.field {
		case 2<<3 | delimited:
			f.readContainer(m.message(), false)
		case 8<<3 | delimited:
			f.serviceAccount = m.text()
		case 10<<3 | delimited:
			f.node = m.text()
		case 11<<3 | varint:
			f.hostNetwork = m.number != 0
		case 20<<3 | delimited:
			f.readContainer(m.message(), true)
		case 28<<3 | delimited:
			gate, _ := m.message().pair()
			f.readinessGates = append(f.readinessGates, gate)
		}
	}
}

// readContainer reads the ports of a container and its probes. An init container counts only if its restartPolicy is
// Always, which makes it a sidecar. That field comes last, so the ports are discarded afterward if needed.
func (f *podFields) readContainer(m message, init bool) {
	named, suggested, tcp, alwaysRestarts := len(f.namedPorts), len(f.suggestedPorts), f.tcpPortCount, false
	var probes [3]int32
	for m.next() {
		switch m.field {
		case 6<<3 | delimited:
			f.readPort(m.message())
		case 10<<3 | delimited:
			m.message().readGRPCProbe(&probes[0])
		case 11<<3 | delimited:
			m.message().readGRPCProbe(&probes[1])
		case 22<<3 | delimited:
			m.message().readGRPCProbe(&probes[2])
		case 24<<3 | delimited:
			alwaysRestarts = m.text() == string(corev1.ContainerRestartPolicyAlways)
		}
	}
	if init && !alwaysRestarts {
		f.namedPorts, f.suggestedPorts, f.tcpPortCount = f.namedPorts[:named], f.suggestedPorts[:suggested], tcp
		return
	}
	for _, port := range probes {
		if port != 0 {
			f.probedPorts = append(f.probedPorts, port)
		}
	}
}

func (f *podFields) readPort(m message) {
	var name, protocol string
	var port int32
	for m.next() {
		switch m.field {
		case 1<<3 | delimited:
			name = m.text()
		case 3<<3 | varint:
			port = int32(m.number)
		case 4<<3 | delimited:
			protocol = m.text()
		}
	}
	f.addPort(name, protocol, port)
}

// readGRPCProbe reads the field handler.grpc.port of a probe. It ignores a probe that uses TLS, because a probed port
// counts as plaintext.
func (m message) readGRPCProbe(port *int32) {
	for m.next() {
		if m.field != 1<<3|delimited {
			continue
		}
		for handler := m.message(); handler.next(); {
			if handler.field != 4<<3|delimited {
				continue
			}
			usesTLS := false
			for grpc := handler.message(); grpc.next(); {
				switch grpc.field {
				case 1<<3 | varint:
					*port = int32(grpc.number)
				case 3<<3 | delimited:
					usesTLS = grpc.text() == string(corev1.GRPCProbeModeTLS)
				}
			}
			if usesTLS {
				*port = 0
			}
		}
	}
}

func (f *podFields) readStatus(m message) {
	for m.next() {
		switch m.field {
		case 1<<3 | delimited:
			f.phase = m.text()
		case 2<<3 | delimited:
			f.readCondition(m.message())
		case 6<<3 | delimited:
			f.ip = m.text()
		case 8<<3 | delimited:
			image := "" // empty if the container has not started
			for status := m.message(); status.next(); {
				if status.field == 7<<3|delimited {
					image = status.text()
				}
			}
			f.images = append(f.images, image)
		case 12<<3 | delimited:
			ip, _ := m.message().pair()
			f.ips = append(f.ips, ip)
		}
	}
}

// readCondition reads a pod condition. If there are several Ready conditions, the first wins.
func (f *podFields) readCondition(m message) {
	var kind, reason string
	isTrue := false
	for m.next() {
		switch m.field {
		case 1<<3 | delimited:
			kind = m.text()
		case 2<<3 | delimited:
			isTrue = m.text() == string(corev1.ConditionTrue)
		case 5<<3 | delimited:
			reason = m.text()
		}
	}
	switch {
	case kind == string(corev1.PodReady):
		if !f.hasReadyCondition {
			f.hasReadyCondition, f.ready, f.readyReason = true, isTrue, reason
		}
	case kind == string(corev1.ContainersReady):
		f.containersReady = isTrue
	case isTrue && len(f.readinessGates) > 0:
		f.readinessGates = slices.DeleteFunc(f.readinessGates, func(gate string) bool { return gate == kind })
	}
}
