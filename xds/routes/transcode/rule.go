package transcode

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// registerRule validates a method's rule and its additional bindings (google/api/http.proto), and registers their
// request patterns. On error, nothing is registered.
func (s *Set) registerRule(md protoreflect.MethodDescriptor, rule *annotations.HttpRule) error {
	own := map[string]bool{}
	for _, r := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
		if r != rule && len(r.GetAdditionalBindings()) > 0 {
			return errors.New("additional bindings cannot be nested")
		}
		request, err := checkRule(md, r)
		if err != nil {
			return err
		}
		if other := s.methods[request]; other != "" {
			return fmt.Errorf("%s is already bound to %s", request, other)
		}
		if own[request] {
			return fmt.Errorf("duplicate binding %s", request)
		}
		own[request] = true
	}
	for request := range own {
		s.methods[request] = string(md.FullName())
	}
	return nil
}

var httpMethod = regexp.MustCompile(`^[A-Z]+$`)

// checkRule validates one binding and returns its request pattern: the HTTP method and the path template without
// variable names.
func checkRule(md protoreflect.MethodDescriptor, r *annotations.HttpRule) (string, error) {
	var method, path string
	switch p := r.GetPattern().(type) {
	case *annotations.HttpRule_Get:
		method, path = "GET", p.Get
	case *annotations.HttpRule_Put:
		method, path = "PUT", p.Put
	case *annotations.HttpRule_Post:
		method, path = "POST", p.Post
	case *annotations.HttpRule_Delete:
		method, path = "DELETE", p.Delete
	case *annotations.HttpRule_Patch:
		method, path = "PATCH", p.Patch
	case *annotations.HttpRule_Custom:
		method, path = p.Custom.GetKind(), p.Custom.GetPath()
	}
	if !httpMethod.MatchString(method) {
		return "", fmt.Errorf("invalid HTTP method %q", method)
	}
	template, fields, err := parseTemplate(path)
	if err != nil {
		return "", fmt.Errorf("invalid path %q: %w", path, err)
	}
	for _, f := range fields {
		if err := checkVariable(md.Input(), f); err != nil {
			return "", fmt.Errorf("invalid path %q: %w", path, err)
		}
	}
	if b := r.GetBody(); b != "" && b != "*" && md.Input().Fields().ByName(protoreflect.Name(b)) == nil {
		return "", fmt.Errorf("%s has no field %q for the body", md.Input().FullName(), b)
	}
	if b := r.GetResponseBody(); b != "" && !isHTTPBody(md.Output().Fields().ByName(protoreflect.Name(b))) {
		return "", fmt.Errorf("%s has no field %q of type google.api.HttpBody for the response body", md.Output().FullName(), b)
	}
	return method + " " + template, nil
}

// isHTTPBody reports whether the field is a google.api.HttpBody, the only response body type that Envoy accepts.
func isHTTPBody(f protoreflect.FieldDescriptor) bool {
	return f != nil && f.Message() != nil && f.Cardinality() != protoreflect.Repeated && f.Message().FullName() == "google.api.HttpBody"
}

// checkVariable returns an error unless the field path refers to a singular scalar field.
func checkVariable(m protoreflect.MessageDescriptor, path string) error {
	parts := strings.Split(path, ".")
	for i, name := range parts {
		f := m.Fields().ByName(protoreflect.Name(name))
		switch last := i == len(parts)-1; {
		case f == nil:
			return fmt.Errorf("%s has no field %q", m.FullName(), name)
		case f.Cardinality() == protoreflect.Repeated:
			return fmt.Errorf("field %s is repeated", f.FullName())
		case last != (f.Message() == nil):
			return fmt.Errorf("field %s cannot be bound to a path variable", f.FullName())
		case !last:
			m = f.Message()
		}
	}
	return nil
}

var (
	literal   = regexp.MustCompile(`^[A-Za-z0-9._~!$&'()+,;@%-]+$`)
	fieldPath = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*$`)
)

// parseTemplate parses a path template (google/api/http.proto, "Path template syntax"). It returns the template without
// variable names, and the names separately.
func parseTemplate(text string) (template string, fields []string, err error) {
	rest, ok := strings.CutPrefix(text, "/")
	if !ok {
		return "", nil, errors.New("must start with a slash")
	}
	rest, verb, hasVerb := cutVerb(rest)
	if hasVerb && !literal.MatchString(verb) {
		return "", nil, fmt.Errorf("invalid verb %q", verb)
	}
	var segments []string
	for rest != "" || segments == nil {
		var pattern string
		if strings.HasPrefix(rest, "{") {
			end := strings.IndexByte(rest, '}')
			if end < 0 {
				return "", nil, errors.New("unclosed brace")
			}
			name, subpattern, hasPattern := strings.Cut(rest[1:end], "=")
			if pattern = subpattern; !hasPattern {
				pattern = "*"
			}
			if !fieldPath.MatchString(name) {
				return "", nil, fmt.Errorf("invalid variable %q", name)
			}
			fields, rest = append(fields, name), rest[end+1:]
			if rest != "" && rest[0] != '/' {
				return "", nil, errors.New("unexpected text after a variable")
			}
			if rest == "/" {
				return "", nil, errors.New("must not end with a slash")
			}
			rest = strings.TrimPrefix(rest, "/")
		} else {
			var more bool
			if pattern, rest, more = strings.Cut(rest, "/"); more && rest == "" {
				return "", nil, errors.New("must not end with a slash")
			}
		}
		segments = append(segments, strings.Split(pattern, "/")...)
	}
	for i, s := range segments {
		switch {
		case s == "**" && i != len(segments)-1:
			return "", nil, errors.New("** must be the last segment")
		case s != "*" && s != "**" && !literal.MatchString(s):
			return "", nil, fmt.Errorf("invalid segment %q", s)
		}
	}
	template = "/" + strings.Join(segments, "/")
	if hasVerb {
		template += ":" + verb
	}
	return template, fields, nil
}

// cutVerb splits off the verb, which follows the last colon unless a slash or brace comes after that colon.
func cutVerb(template string) (rest, verb string, ok bool) {
	i := strings.LastIndexByte(template, ':')
	if i < 0 || i < strings.LastIndexAny(template, "/}") {
		return template, "", false
	}
	return template[:i], template[i+1:], true
}
