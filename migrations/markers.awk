# Prints a migration with each of goose's markers in its usual spelling. A line that looks like a
# marker, but that we cannot follow, becomes "-- +goose ?". The caller sets the variable
# "wanted" to Down if that section is going to run.

BEGIN {
  split("Up,Down,StatementBegin,StatementEnd,NO TRANSACTION,ENVSUB ON,ENVSUB OFF", names, ",")
  for (i in names) usual[tolower(names[i])] = names[i]
}

# Returns the usual name of the marker in this line, "?", or "" for any other line.
function marker_in(line,    name) {
  # goose ignores further dashes, the case of the name, and the spaces around the name.
  if (line ~ /^[ \t]*--.*\+goose/) {
    name = line
    gsub(/--/, "", name)
    sub(/\+goose/, "", name)
    gsub(/^[ \t\r]+|[ \t\r]+$/, "", name)
    name = tolower(name)
    # goose refuses an indented marker. For us, that matters only if it would begin a section.
    if (name in usual) return line ~ /^[ \t]/ && name ~ /^(up|down)$/ ? "?" : usual[name]
  }
  # Unlike goose, migrate has always allowed a remark behind a marker.
  if (match(line, /^-- \+goose (Up[ \t]|Down[ \t]|StatementBegin|StatementEnd|NO TRANSACTION)/)) {
    name = substr(line, 1, RLENGTH)
    gsub(/^-- \+goose |[ \t]$/, "", name)
    return name
  }
  # A marker in quotes is only mentioned.
  return tolower(line) ~ /^[^a-z0-9]*(--|\/\*|#)[^a-z0-9"'`]*\+[ \t]*goose/ ? "?" : ""
}

{
  text[NR] = $0
  marker[NR] = marker_in($0)
  count[marker[NR]]++

  # goose would put in a variable of the environment here, and we would run the text as it is.
  if (marker[NR] ~ /^ENVSUB/) substitution = marker[NR] == "ENVSUB ON" ? NR : 0
  if (marker[NR] ~ /^(Up|Down)$/) is_passed_over = marker[NR] == "Down" && wanted != "Down"
  if (substitution && !is_passed_over && /\$[{A-Za-z_]/) marker[substitution] = "?"

  # A second Up, or a comment that begins or ends with "goose down", is suspect only if a statement
  # follows it and the file has no Down.
  is_second_up = marker[NR] == "Up" && count["Up"] > 1
  ends_in_down = tolower($0) ~ /--([^a-z0-9]*|.*\+)goose[^a-z0-9]*down[^a-z0-9]*$/
  begins_with_down = tolower($0) ~ /^[ \t]*(--|\/\*|#)[^a-z0-9]*\+goose[ \t]*down/
  if (is_second_up || count["Up"] && (begins_with_down || ends_in_down)) suspect = NR
  if ($0 !~ /^[ \t\r]*(--|$)/) meant_as_down = suspect
}

END {
  if (meant_as_down && !count["Down"]) marker[meant_as_down] = "?"
  for (i = 1; i <= NR; i++) {
    # goose refuses a repeated section. In an unusual spelling, the line may be meant as a comment.
    is_repeated = marker[i] ~ /^(Up|Down)$/ && count[marker[i]] > 1
    if (is_repeated && text[i] !~ /^-- \+goose (Up|Down)[ \t]*$/) marker[i] = "?"
    print (marker[i] == "" ? text[i] : "-- +goose " marker[i])
  }
}
