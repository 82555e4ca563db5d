package exactjson

var DecodeInChunks = decodeInChunks
