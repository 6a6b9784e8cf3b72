// Package bytesize parses the sizes that users type, and formats those that they read.
package bytesize

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
)

var (
	errSyntax = errors.New("want a number of bytes, or a size such as 512KiB, 64MiB or 1GiB")
	// ErrRange means that a size is too large, or a fraction of one byte.
	ErrRange = errors.New("the size is out of range")

	sizeWithUnit = regexp.MustCompile(`^(-?\d+(?:\.\d+)?) ?([a-z]*)$`)

	// sizeUnits are those of GNU coreutils, and the binary ones of Kubernetes.
	sizeUnits = map[string]int64{
		"": 1, "b": 1,
		"k": 1 << 10, "ki": 1 << 10, "kib": 1 << 10, "kb": 1e3,
		"m": 1 << 20, "mi": 1 << 20, "mib": 1 << 20, "mb": 1e6,
		"g": 1 << 30, "gi": 1 << 30, "gib": 1 << 30, "gb": 1e9,
		"t": 1 << 40, "ti": 1 << 40, "tib": 1 << 40, "tb": 1e12,
	}
)

// Parse parses a decimal number of bytes with an optional unit, and drops a fraction of a byte.
func Parse(text string) (int64, error) {
	match := sizeWithUnit.FindStringSubmatch(strings.ToLower(text))
	if match == nil || sizeUnits[match[2]] == 0 {
		return 0, errSyntax
	}
	size, ok := new(big.Rat).SetString(match[1])
	if !ok || match[2] == "" && !size.IsInt() { // "1.5" lacks its unit
		return 0, errSyntax
	}
	size.Mul(size, big.NewRat(sizeUnits[match[2]], 1))
	bytes := new(big.Int).Quo(size.Num(), size.Denom())
	if !bytes.IsInt64() || bytes.Sign() != size.Sign() { // 0 would select a default
		return 0, ErrRange
	}
	return bytes.Int64(), nil
}

// Format formats a size in binary units, as in "1.5 MiB".
func Format(bytes int64) string {
	if bytes < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}

	const units = "KMGTPE"
	value, unit := float64(bytes)/1024, 0
	for value >= 1000 {
		value /= 1024
		unit++
	}
	return fmt.Sprintf("%.1f %ciB", value, units[unit])
}
