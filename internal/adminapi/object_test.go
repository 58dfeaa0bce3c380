package adminapi_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

func TestOverrideKeepsOtherFieldsAndTheirOrder(t *testing.T) {
	for _, test := range []struct{ original, want string }{
		{`{}`, `{"agent":"n1"}`},
		{` { "z" : 1e3, "a\"b": {"y":[],"x":null} } `, `{"agent":"n1","z":1e3,"a\"b":{"y":[],"x":null}}`},
		{`{"z":18446744073709551615,"agent":"n2"}`, `{"agent":"n1","z":18446744073709551615}`},
		{`{"<":"a&\u00e9é","z":1,"z":2}`, `{"agent":"n1","\u003c":"a\u0026\u00e9é","z":1,"z":2}`},
		{`{}{}`, ""},
		{`[]`, ""},
		{`null`, ""},
		{`{"z":`, ""},
	} {
		got, err := adminapi.Override([]byte(test.original), map[string]string{"agent": "n1"})
		if string(got) != test.want || (err != nil) != (test.want == "") {
			t.Errorf("%s: got %s, %v, want %s", test.original, got, err, test.want)
		}
	}
}
