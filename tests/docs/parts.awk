# Writes the parts of a page that a reader can paste into files of their own, in their order: awk -v folder=FOLDER -f parts.awk PAGE
# A file is named after its line and its kind, such as 0042.sql. The kinds are the language of a block, heading, and sentence for code
# inside of a sentence. A text block right below another block is its output, such as 0042.sql.out.
function part(kind, number) { return sprintf("%s/%04d%s.%s", folder, FNR, number, kind) }

file && /^ *```$/ { close(file); above = file; file = ""; next }
file { print substr($0, indent) > file; next }
/^ *```/ {
  indent = index($0, "`")
  language = substr($0, indent + 3)
  file = language == "text" && above ? above ".out" : part(language ? language : "text")
  printf "" > file
  next
}
NF { above = "" }
/^#/ { print > part("heading"); close(part("heading")) }
{
  for (n = 10; match($0, /`[^`]+`/); n++) {
    print substr($0, RSTART + 1, RLENGTH - 2) > part("sentence", "_" n)
    close(part("sentence", "_" n))
    $0 = substr($0, RSTART + RLENGTH)
  }
}
