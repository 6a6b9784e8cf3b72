package sites

import "unicode/utf8"

// A JSON string replaces invalid UTF-8. So binary data goes into a field whose name ends in _b64.

// textOrBinary returns content as text or, if a JSON string would change it, as it is.
func textOrBinary(content []byte) (text *string, binary []byte) {
	if !utf8.Valid(content) {
		return nil, content
	}
	return new(string(content)), nil
}

// textsOrBinaries is textOrBinary for a list. One binary element makes the whole list binary.
func textsOrBinaries(list [][]byte) (texts []string, binaries [][]byte) {
	texts = []string{} // [] in JSON, not absent
	for _, content := range list {
		if !utf8.Valid(content) {
			return nil, list
		}
		texts = append(texts, string(content))
	}
	return texts, nil
}

// contentOf reverses textOrBinary.
func contentOf(text *string, binary []byte) string {
	if text == nil {
		return string(binary)
	}
	return *text
}

// contentsOf reverses textsOrBinaries.
func contentsOf(texts []string, binaries [][]byte) []string {
	for _, content := range binaries {
		texts = append(texts, string(content))
	}
	return texts
}
