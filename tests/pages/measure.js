// Runs at the end of a page, and puts what is wrong with its layout into the title.
(() => {
  const faults = [];
  const all = (selector) => [...document.querySelectorAll(selector)].filter((it) => it.getClientRects().length);
  const box = (element) => element.getBoundingClientRect();
  const overlap = (a, b) => a.left < b.right - 1 && b.left < a.right - 1 && a.top < b.bottom - 1 && b.top < a.bottom - 1;
  const size = (element) => parseFloat(getComputedStyle(element).fontSize);

  if (document.documentElement.scrollWidth > innerWidth) faults.push("it is wider than the window");
  if (/[\u202a-\u202e\u2066-\u2069]/.test(document.body.textContent)) faults.push("a character reverses its text");
  const labels = all("svg .label");
  const others = [...all(".box rect"), ...labels].map((element) => [element, box(element)]);
  for (const label of labels) {
    const own = box(label);
    if (others.some(([other, place]) => other !== label && overlap(own, place))) faults.push(`"${label.textContent}" covers something`);
  }
  for (const text of all(".box text")) {
    if (box(text).right > box(text.parentNode.querySelector("rect")).right) faults.push(`"${text.textContent}" leaves its box`);
  }
  const stacks = all(".box").map((stack) => [stack.querySelector("text").textContent, box(stack.querySelector("rect"))]);
  for (const arrow of all(".canvas .line")) {
    const toWindow = arrow.getScreenCTM();
    const length = arrow.getTotalLength();
    for (let along = 0; along < length; along += 8) {
      const { x, y } = arrow.getPointAtLength(along).matrixTransform(toWindow);
      const crossed = stacks.find(([, place]) => overlap({ left: x, right: x, top: y, bottom: y }, place));
      if (crossed) {
        faults.push(`an arrow runs through "${crossed[0]}"`);
        break;
      }
    }
  }
  // In a narrow window the graph scrolls, because it would be too small to read.
  if (innerWidth >= 1200) {
    for (const canvas of all(".canvas")) {
      if (canvas.scrollWidth > canvas.clientWidth) faults.push("the graph is cut off");
    }
  }
  for (const cell of all("td")) {
    const range = document.createRange();
    range.selectNodeContents(cell);
    const isBroken = box(range).height > 2 * size(cell) && getComputedStyle(cell).whiteSpace !== "nowrap";
    if (isBroken && box(cell).width < 8 * size(cell)) faults.push(`"${cell.textContent}" is squeezed`);
  }
  for (const path of all(".step th bdi")) {
    if (box(path).right > box(path.parentNode).right) faults.push(`the end of "${path.textContent}" is cut off`);
  }
  for (const label of all("dt")) {
    const range = document.createRange();
    range.selectNodeContents(label);
    if (range.getClientRects().length > 1) faults.push(`"${label.textContent}" is broken`);
  }
  for (const warning of all(".warning dd")) {
    if (size(warning) < size(document.body)) faults.push("a warning is in small print");
    if (box(warning).top > innerHeight) faults.push("a warning is below the first screen");
  }
  document.title = JSON.stringify(faults);
})();
