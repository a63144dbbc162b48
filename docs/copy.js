// Makes the copy button of a `console` block copy only its commands, without their prompts and their output.
// mdBook has no setting for this, so the function that gives the button its text is wrapped.
{
    const textOfBlock = playground_text;
    const isUnfinished = command => command.endsWith("\\") || command.split("'").length % 2 === 0;
    playground_text = function (block, hidden) {
        const text = textOfBlock(block, hidden);
        if (!block.querySelector(".language-console")) return text;
        const commands = [];
        for (const line of text.split("\n")) {
            if (isUnfinished(commands.at(-1) ?? "")) commands[commands.length - 1] += "\n" + line;
            else if (line.startsWith("$ ")) commands.push(line.slice(2));
        }
        return commands.join("\n") + "\n";
    };
}
