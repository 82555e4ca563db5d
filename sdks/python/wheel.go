package python

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

//go:embed pyproject.toml
var pyproject string

//go:embed README.md
var readme string

// Wheel returns the package as a wheel, for a version as 'diarchy version' prints it. It does without
// setuptools, so that a release depends only on the commit and on Go.
func Wheel(version string, license []byte) (name string, wheel []byte, err error) {
	version = strings.NewReplacer("-dev", ".dev0", "-rc.", "rc", "-", "").Replace(version)
	metadata := "Metadata-Version: 2.1\nName: diarchy\nVersion: " + version + "\n"
	for _, field := range [][2]string{{"description", "Summary"}, {"requires-python", "Requires-Python"}, {"dependencies", "Requires-Dist"}, {"classifiers", "Classifier"}} {
		line := regexp.MustCompile(`(?m)^` + field[0] + ` = .*"`).FindString(pyproject)
		if line == "" {
			return "", nil, fmt.Errorf("pyproject.toml: expected %s in one line", field[0])
		}
		for _, value := range regexp.MustCompile(`"(.*?)"`).FindAllStringSubmatch(line, -1) {
			metadata += field[1] + ": " + value[1] + "\n"
		}
	}
	metadata += "License: MPL-2.0\nDescription-Content-Type: text/markdown\n\n" + readme
	files, info := Package(), "diarchy-"+version+".dist-info/"
	files[info+"METADATA"], files[info+"LICENSE"] = []byte(metadata), license
	files[info+"WHEEL"] = []byte("Wheel-Version: 1.0\nGenerator: diarchy\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
	var record []byte
	for _, path := range slices.Sorted(maps.Keys(files)) {
		sum := sha256.Sum256(files[path])
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", path, base64.RawURLEncoding.EncodeToString(sum[:]), len(files[path]))
	}
	files[info+"RECORD"] = append(record, info+"RECORD,,\n"...)
	wheel, err = archive("", files)
	return "diarchy-" + version + "-py3-none-any.whl", wheel, err
}
