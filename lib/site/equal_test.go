package site

import (
	"reflect"
	"testing"
	"time"
)

// TestEqual changes each field in turn, so it also covers fields that are added later.
func TestEqual(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Spec]()) {
		if field.Anonymous || !field.IsExported() { // only exported fields are stored
			continue
		}
		var changed Spec
		switch v := reflect.ValueOf(&changed).Elem().FieldByIndex(field.Index); {
		case v.Kind() == reflect.String:
			v.SetString("x")
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.CanInt():
			v.SetInt(1)
		case v.CanUint():
			v.SetUint(1)
		case v.Kind() == reflect.Slice:
			if v.Set(reflect.MakeSlice(v.Type(), 0, 0)); !changed.Equal(&Spec{}) {
				t.Errorf("%s: an empty list differs from none", field.Name)
			}
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		case v.Kind() == reflect.Map:
			v.Set(reflect.ValueOf(map[string]string{"x": "y"}))
		case v.Type() == reflect.TypeFor[Limits]():
			v.Set(reflect.ValueOf(Limits{Tasks: 1}))
		case v.Type() == reflect.TypeFor[ProxyTrust]():
			v.Set(reflect.ValueOf(ProxyTrust{Target: "x"}))
		case v.Kind() == reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
		default:
			v.Set(reflect.ValueOf(time.Unix(1, 0)))
		}
		if same := changed; changed.Equal(&Spec{}) || !changed.Equal(&same) {
			t.Errorf("%s is not compared", field.Name)
		}
	}
}
