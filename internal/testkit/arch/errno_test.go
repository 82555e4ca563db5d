package arch

import (
	"go/ast"
	"go/types"
	"regexp"
	"testing"
)

func TestSocketErrorsAreRecognizedOnWindowsToo(t *testing.T) {
	ofSockets := regexp.MustCompile(`^errors\.Is\(.*, syscall\.E(CONN|ADDR|HOST|NET|TIMEDOUT)`)
	all, set := tree(t)
	for _, p := range all {
		for _, file := range p.files {
			for n := range ast.Preorder(file) {
				if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 2 && ofSockets.MatchString(types.ExprString(call)) {
					t.Errorf("%s: Winsock has another code for this error: use neterr.Is", set.Position(call.Pos()))
				}
			}
		}
	}
}
