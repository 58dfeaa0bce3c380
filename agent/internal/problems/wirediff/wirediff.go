// Package wirediff finds the changes to gRPC methods that break callers which were built for the earlier descriptors.
//
// A change counts if a value that one side encodes does not arrive in the same field on the other side. Renamed, added and
// removed fields are compatible, and so are the types that protobuf documents as such, like int32 and int64.
package wirediff

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// maxDescriptorBytes limits the descriptors of one port, and maxSteps the fields that one call of [Compare] visits.
	maxDescriptorBytes = 4 << 20
	maxSteps           = 1 << 20
)

var errTooComplex = fmt.Errorf("the comparison exceeds %d fields", maxSteps)

// Compare returns the first incompatible change of each method that has one, by pkg.Service/Method. The description names
// the field. Methods without descriptors on both sides are skipped. After an error, the result is incomplete.
func Compare(before, after *nodecache.Info) (changes map[string]string, err error) {
	hashes := map[string]bool{}
	for _, port := range before.Ports {
		hashes[port.Hash] = port.Hash != ""
	}
	newMethods, err := methodsOf(after.Ports, hashes)
	if len(newMethods) == 0 {
		return nil, err
	}
	oldMethods, oldErr := methodsOf(before.Ports, nil)
	c := comparison{compatible: map[messagePair]bool{}}
	changes = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(newMethods)) {
		if oldMethods[name] == nil {
			continue
		}
		if change := c.compareMethods(oldMethods[name], newMethods[name]); change != "" {
			changes[name] = change
		}
	}
	if c.steps > maxSteps {
		return changes, errTooComplex
	}
	return changes, errors.Join(err, oldErr)
}

// methodsOf returns the methods of the ports whose hash is not skipped.
func methodsOf(ports []nodecache.PortInfo, skipped map[string]bool) (map[string]protoreflect.MethodDescriptor, error) {
	methods := map[string]protoreflect.MethodDescriptor{}
	var errs []error
	for i := range ports {
		if !skipped[ports[i].Hash] && len(ports[i].Services) > 0 {
			errs = append(errs, addMethods(methods, &ports[i]))
		}
	}
	return methods, errors.Join(errs...)
}

func addMethods(methods map[string]protoreflect.MethodDescriptor, port *nodecache.PortInfo) error {
	if port.Omitted != "" {
		return fmt.Errorf("port %d: the agent has not kept the descriptors", port.Port)
	}
	set, size := &descriptorpb.FileDescriptorSet{}, 0
	for _, f := range port.Files {
		size += len(f.Value())
		if size > maxDescriptorBytes {
			return fmt.Errorf("port %d: the descriptors exceed %d bytes", port.Port, maxDescriptorBytes)
		}
		file := &descriptorpb.FileDescriptorProto{}
		if err := proto.Unmarshal([]byte(f.Value()), file); err != nil {
			return fmt.Errorf("port %d: %w", port.Port, err)
		}
		set.File = append(set.File, file)
	}
	files, err := protodesc.FileOptions{AllowUnresolvable: true}.NewFiles(set) // many servers omit the imports of options
	if err != nil {
		return fmt.Errorf("port %d: %w", port.Port, err)
	}
	for _, s := range port.Services {
		found, _ := files.FindDescriptorByName(protoreflect.FullName(s.Name))
		service, isDescribed := found.(protoreflect.ServiceDescriptor)
		if !isDescribed || nodecache.IsInfrastructure(s.Name) {
			continue
		}
		for i := range service.Methods().Len() {
			m := service.Methods().Get(i)
			methods[s.Name+"/"+string(m.Name())] = m
		}
	}
	return nil
}
