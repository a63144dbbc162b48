// Sets the theme before the page is drawn, so that it never appears in the wrong one.
{
  const { dataset } = document.documentElement;
  dataset.script = "";
  try {
    const theme = localStorage.getItem("theme");
    if (theme) dataset.theme = theme;
  } catch {
    // Without storage, the theme is that of the operating system.
  }
}
