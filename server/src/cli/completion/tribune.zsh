#compdef tribune
# Completes the commands, flags, keys, services and nodes of tribune in zsh.
_tribune() {
    local -a found folders
    found=(${(f)"$($words[1] completion -suggest -- "${(@Q)words[2,CURRENT]}" 2> /dev/null)"})
    if (( ! $#found )); then
        compset -P '-*='
        _files
        return
    fi
    # A colon begins the description, and a name has none. No space follows a folder.
    found=("${(@)found//\\/\\\\}")
    found=("${(@)${(@)${(@)found//:/\\:}%$'\t'}/$'\t'/:}")
    folders=(${(M)found:#*/})
    found=(${found:#*/})
    _describe tribune found -- folders -S ''
}
if [[ $funcstack[1] == _tribune ]]; then _tribune; else compdef _tribune tribune; fi
