package cli

import "testing"

func TestVersionIn(t *testing.T) {
	for source, want := range map[string]string{
		"class Shop(Machine):\n    name = \"shop\"\n":                                "1",
		"class Shop(Machine):\r\n    version = \"2\"\r\n":                            "2",
		"class Shop(Machine):\n\tversion: ClassVar[str] = '1.2+fees'  # new\n":       "1.2-fees",
		"class Item:\n    version: str = \"0\"\nclass Shop:\n    version = \"3\"\n":  "3",
		"class Shop:\n    version = \"4\"\n    x = Item(\n        version=\"0\",\n)": "4",
		"class Shop extends Machine {\n  override readonly version = \"5\";\n}":      "5",
	} {
		if got := versionIn([]byte(source)); got != want {
			t.Errorf("%q has version %q, expected %q", source, got, want)
		}
	}
}

func TestEachTemplateInGoShowsItsVersion(t *testing.T) {
	for _, project := range []string{"project", "project-sql"} {
		if got := versionInGo("../../internal/app/scaffold/" + project); got != "1" {
			t.Errorf("%s has version %q", project, got)
		}
	}
}
