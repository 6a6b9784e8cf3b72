package httputil

import "testing"

func TestNormalizeOrigin(t *testing.T) {
	for given, want := range map[string]string{
		"https://App.example":         "https://app.example",
		"https://app.example:443":     "https://app.example",
		"HTTPS://app.example:/":       "https://app.example",
		"http://app.example:80":       "http://app.example",
		"http://app.example:443":      "http://app.example:443",
		"https://app_1.example:8443/": "https://app_1.example:8443",
		"http://10.0.0.1:80":          "http://10.0.0.1",
		"http://[0:0::1]:80":          "http://[::1]",
		"http://[::1]:8080":           "http://[::1]:8080",
		"capacitor://localhost":       "capacitor://localhost",
		"https://app.example/page":    "https://app.example/page", // which is refused later
		"app.example":                 "app.example",
	} {
		if got, err := NormalizeOrigin(given); got != want || err != nil {
			t.Errorf("%s is sent as %q, %v, want %q", given, got, err, want)
		}
	}
	for _, never := range []string{"https://*.example", "https://bücher.example:443", "https://ada@app.example"} {
		if got, err := NormalizeOrigin(never); got != never || err == nil {
			t.Errorf("NormalizeOrigin(%s) = %q, %v, want the input and an error", never, got, err)
		}
	}
}
